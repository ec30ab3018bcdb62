"""The decisions of the supervisor of the platform's own processes. With a real boot: `test_own_processes.py`."""

import asyncio
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.errors import Unavailable
from headworks.system.processes import own_process
from headworks.system.processes.own_process import OwnProcess, ProcessSpec
from support.store import asynchronous
from support.waiting import until


@asynchronous
async def test_a_process_that_is_about_to_be_replaced_is_not_up(tmp_path: Path) -> None:
    boot: Any = SimpleNamespace(on_seen=[], on_own=[])
    process_spec = ProcessSpec(tmp_path, "headworks.console", (), (), 1.0, 0.0, settings="new")
    process = OwnProcess(boot, "@console", lambda: process_spec)
    process.run, process._spec = "@console#1", replace(process_spec, settings="old")
    process.up.set()
    asking = asyncio.create_task(process.come_up())
    await asyncio.sleep(0)
    assert not asking.done()
    process.run, process._spec = "@console#2", process_spec
    assert await asking


class _Supervised:
    """A supervisor on a fake clock, whose requests to boot are only recorded."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now, self.started = 1000.0, list[str]()
        self.connection: Any = SimpleNamespace(on_seen=[], on_own=[], up=True, leaving=False)
        self.failures = list[tuple]()
        self.connection.on_own_crash = self.connection.on_own_hang = lambda *failure: self.failures.append(failure)
        self.spec = ProcessSpec(folder, "headworks.console", (), (), 1.0, 0.0, restart_s=(1.0, 100.0))
        self.process = OwnProcess(self.connection, "@console", lambda: self.spec)
        monkeypatch.setattr(own_process, "time", SimpleNamespace(monotonic=lambda: self.now))
        monkeypatch.setattr(own_process, "start", self._start)

    async def _start(self, _connection: object, run: str, _spec: ProcessSpec) -> None:
        self.started.append(run)

    def boot_says(self, event: str, run: str, **fields: object) -> None:
        for tell in self.connection.on_own:
            tell({"event": event, "run": run, **fields})

    async def wait_after_a_run_of(self, seconds: float) -> float:
        """Run the process until it exits, advance past the restart delay, and return that delay."""
        await self.process._turn()
        self.now += seconds
        self.boot_says("ended", self.process.run)
        wait_s = await self.process._turn()
        assert wait_s is not None
        self.now += wait_s
        return wait_s


@asynchronous
async def test_events_of_other_runs_change_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each supervisor receives the events of all platform processes, and boot replays those of earlier runs."""
    supervised = _Supervised(tmp_path, monkeypatch)
    await supervised.wait_after_a_run_of(0.0)
    await supervised.process._turn()
    supervised.boot_says("ready", "@broker#2")
    assert supervised.process.state == "starting"
    supervised.boot_says("ready", "@console#2")
    supervised.boot_says("ended", "@console#1")
    assert (supervised.process.state, supervised.process.run, supervised.process.restarts) == ("up", "@console#2", 1)


@asynchronous
async def test_a_steady_run_resets_the_back_off(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    supervised = _Supervised(tmp_path, monkeypatch)
    lives_s = (1.0, 1.0, own_process.STEADY_S - 1, own_process.STEADY_S + 1, 1.0)
    assert [await supervised.wait_after_a_run_of(seconds) for seconds in lives_s] == [2.0, 4.0, 8.0, 1.0, 2.0]


@asynchronous
async def test_nothing_is_restarted_during_a_shutdown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    supervised = _Supervised(tmp_path, monkeypatch)
    await supervised.wait_after_a_run_of(1.0)
    supervised.connection.leaving = True
    assert await supervised.process._turn() is None
    assert supervised.started == ["@console#1"]


@asynchronous
async def test_only_an_unrequested_exit_is_a_crash(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    supervised = _Supervised(tmp_path, monkeypatch)
    supervised.connection.boot = SimpleNamespace(call=lambda *_, **__: asyncio.sleep(0))
    await supervised.process._turn()
    await supervised.process.stop()
    await supervised.wait_after_a_run_of(1.0)
    assert supervised.process.crashed_at < 0
    started_at = supervised.now
    await supervised.wait_after_a_run_of(1.0)
    assert supervised.process.crashed_at == started_at + 1.0


@asynchronous
async def test_a_failed_start_is_retried(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_: object) -> None:
        raise OSError("the disk is full")

    supervised = _Supervised(tmp_path, monkeypatch)
    with monkeypatch.context() as patch, pytest.raises(OSError, match="full"):
        patch.setattr(own_process, "start", fail)
        await supervised.process._turn()
    assert supervised.process.trouble() == "the console failed to start: the disk is full"
    await supervised.process._turn()
    assert (supervised.started, supervised.process.trouble()) == (["@console#2"], "")


@pytest.mark.parametrize(("has_begun", "living"), [(True, "@console#1"), (False, "@console#2")])
@asynchronous
async def test_an_unacknowledged_start_spawns_no_second_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_begun: bool, living: str
) -> None:
    async def fail(*_: object) -> None:
        raise Unavailable("no answer")

    supervised = _Supervised(tmp_path, monkeypatch)
    supervised.connection.has_begun = lambda _: asyncio.sleep(0, has_begun)
    with monkeypatch.context() as patch, pytest.raises(Unavailable):
        patch.setattr(own_process, "start", fail)
        await supervised.process._turn()
    await supervised.process._turn()
    assert (supervised.process.run, supervised.started) == (living, [] if has_begun else [living])


@asynchronous
async def test_on_a_full_disk_only_a_hung_process_is_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def call(op: str, run: str) -> None:
        asked.append((op, run))

    supervised, asked = _Supervised(tmp_path, monkeypatch), []
    supervised.connection.boot = SimpleNamespace(call=call)
    await supervised.process._turn()
    supervised.spec = replace(supervised.spec, prepare=lambda: Path("/dev/full").write_text("settings"))
    with pytest.raises(OSError, match="space"):
        await supervised.process._turn()
    assert not asked
    supervised.boot_says("watchdog", "@console#1", misses=2)
    await supervised.process._turn()
    assert asked == [("stop", "@console#1")]


@asynchronous
async def test_a_pause_of_the_machine_is_not_a_hang(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a pause, boot's timer can expire before the process has had time to send a heartbeat."""

    async def call(op: str, run: str) -> None:
        requests.append((op, run))

    requests = []
    supervised = _Supervised(tmp_path, monkeypatch)
    supervised.connection.boot = SimpleNamespace(call=call)
    await supervised.process._turn()
    for _ in range(3):
        supervised.boot_says("watchdog", "@console#1", misses=1)
        await supervised.process._turn()
    assert not requests
    supervised.boot_says("watchdog", "@console#1", misses=2)
    await supervised.process._turn()
    assert requests == [("stop", "@console#1")]
    supervised.boot_says("ended", "@console#1")
    assert supervised.failures == [("console",)]


@asynchronous
async def test_only_consecutive_unanswered_probes_are_a_hang(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(own_process, "PROBE_EVERY_S", 0.0)
    supervised, misses = _Supervised(tmp_path, monkeypatch), [True, False, True, False, True, True]
    supervised.spec = replace(supervised.spec, is_unresponsive=lambda: misses.pop(0))
    await supervised.process._turn()
    probing = asyncio.create_task(supervised.process._probe())
    await until(lambda: supervised.failures)
    probing.cancel()
    assert (misses, supervised.failures) == ([], [("console",)])


@pytest.mark.parametrize("hangs", [False, True])
@asynchronous
async def test_a_stop_is_a_failure_only_after_a_hang(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, hangs: bool
) -> None:
    supervised, waits_s = _Supervised(tmp_path, monkeypatch), []
    supervised.connection.boot = SimpleNamespace(call=lambda *_, **__: asyncio.sleep(0))
    for _ in range(3):
        await supervised.process._turn()
        supervised.boot_says("watchdog" if hangs else "ready", supervised.process.run, misses=2)
        await supervised.process.stop()
        waits_s.append(await supervised.wait_after_a_run_of(1.0))
    await supervised.process._turn()
    assert ("failed to start" in supervised.process.trouble()) == hangs
    assert waits_s == ([2.0, 4.0, 8.0] if hangs else [1.0, 1.0, 1.0])
