"""Queues, per-run memory, store history, process logs and packages have bounds."""

import os
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from headworks.config.recipes.pins import Pin, PinnedPrograms, write_pin
from headworks.home import Layout
from headworks.model.state import Instance, Run, Start, State
from headworks.store import Put, open_store
from headworks.system.boot.stop_settings import StopSettings
from headworks.system.cleanup.housekeeping import LOG_BYTES_MAX, prune_packages, rotate_logs
from headworks.system.loop.large_entries import Chunks
from headworks.system.unit_data import unit_reports
from support.platform import service
from support.store import asynchronous
from support.waiting import wait_for_async

KEY = "/app/main/processes/report"


def queues(length: int, steps: int, arrivals: int) -> Iterator[bytes]:
    starts = [Start("every 1h", 1.5, nominal_at=3600.0 * number) for number in range(length + steps)]
    for step in range(steps):
        queue = tuple(starts[step : length + step * arrivals])
        yield msgspec.json.encode(Instance("main/report", "main/report", number=step, starts=queue))


@pytest.mark.parametrize(("length", "steps", "arrivals"), [(720, 721, 0), (300, 900, 1)])
def test_a_run_does_not_store_the_whole_queue_again(length: int, steps: int, arrivals: int) -> None:
    chunks, stored, written_bytes = Chunks(1 << 20), dict[str, bytes](), 0
    for step, value in enumerate(queues(length, steps, arrivals)):
        for op in chunks.write(KEY, value):
            if isinstance(op, Put):
                stored[op.key] = op.value
                written_bytes += len(op.value)
            else:
                del stored[op.key]
        if step % 10 == 0:
            chunks = Chunks(1 << 20)  # a restart
            assert chunks.read(sorted(stored.items())) == [(KEY, value)]
        assert len(stored) < length
    assert written_bytes / steps < 8000


def test_stop_settings_forget_a_run_whose_successor_starts_at_once() -> None:
    settings, state, last = StopSettings(None), State(), None  # without a boot process, it needs no controller
    for number in range(1, 4):
        run = Run(f"main/report#{number}", number, "every 1h", "", 1, 0.0)
        state.instances["main/report"] = Instance("main/report", "main/report", run=run, last=last)
        settings.on_commit(state, {KEY})
        settings.record_spawn(run.id, service("report", ["true"]), 0)
        last = run
    assert list(settings._sent) == ["main/report#3"]


@asynchronous
async def test_reports_do_not_pile_up_behind_a_slow_disk(tmp_path: Path) -> None:
    reporter = unit_reports.Reporter(tmp_path)  # its writer does not run
    for number in range(2 * unit_reports.WAITING_MAX):
        reporter.add("main/report", [unit_reports.Report(0.0, "exit", f"main/report#{number}", {}, str(number))])
    await reporter.write("main/report", unit_reports.Report(0.0, "own", "main/report#1", "text", "own"))
    *_, last_exit, own = unit_reports.read(reporter.path("main/report")).reports
    assert (last_exit.id, own.id) == (str(unit_reports.WAITING_MAX - 1), "own")


@asynchronous
async def test_history_is_bounded_in_bytes_and_the_file_shrinks_after_a_peak(tmp_path: Path) -> None:
    store = await open_store(tmp_path, history_bytes=1 << 20, headroom_bytes=1 << 19)
    for _ in range(50):
        await store.put("/same", os.urandom(100_000))
    assert (await store.status()).size_bytes < 2 << 20
    for number in range(150):
        await store.put(f"/peak/{number}", os.urandom(100_000))
    file = tmp_path / "store.sqlite"
    assert file.stat().st_size > 10 << 20
    for number in range(150):
        await store.delete(f"/peak/{number}")

    async def has_shrunk() -> bool:
        return file.stat().st_size < 8 << 20

    await wait_for_async(has_shrunk, "the file to shrink")
    assert (await store.get("/same")).entry is not None
    await store.close()


@pytest.mark.parametrize("name", [Layout.BROKER_LOG, f"{Layout.PROXY_FOLDER}/tier/log"])
def test_a_log_is_rotated_while_its_process_writes(tmp_path: Path, name: str) -> None:
    log = tmp_path / name
    log.parent.mkdir(parents=True)
    with log.open("ab", buffering=0) as process:
        process.write(b"x" * 3 * LOG_BYTES_MAX + b"last\n")
        rotate_logs(tmp_path)
        process.write(b"next\n")
        rotate_logs(tmp_path)
    assert log.read_bytes() == b"next\n"
    assert log.with_name("log.1").read_bytes() == b"x" * (LOG_BYTES_MAX - 5) + b"last\n"


def test_only_packages_that_were_unused_for_long_are_deleted(tmp_path: Path) -> None:
    packages, old = tmp_path / Layout.PACKAGES, time.time() - 40 * 86_400
    for name in ("nginx", "redis-6", "redis-7", "redis-8", "postgresql-16"):
        (packages / name / "bin").mkdir(parents=True)
        if name != "redis-7":
            os.utime(packages / name, (old, old))
    write_pin(tmp_path, "cache", Pin("redis", programs=PinnedPrograms.from_packages(["redis=8"])))
    (upgrade := tmp_path / Layout.SERVICE_UPGRADES / "cache.json").parent.mkdir()
    upgrade.touch()
    specs = f'["{packages}/postgresql-16/bin/postgres"]'.encode()
    prune_packages(tmp_path, specs)
    assert (packages / "redis-6").exists()
    upgrade.unlink()
    prune_packages(tmp_path, specs)
    prune_packages(tmp_path, b"")  # the last use is recent now
    assert sorted(os.listdir(packages)) == ["nginx", "postgresql-16", "redis-7", "redis-8"]
