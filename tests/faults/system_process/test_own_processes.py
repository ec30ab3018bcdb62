"""The supervisor of the platform's own processes, with a real boot process and a scripted child."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import asynccontextmanager, closing, contextmanager
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.home import Layout
from headworks.host import installed_code
from headworks.host.clock import Clock
from headworks.model.state import State
from headworks.system.boot.connection import BootConnection
from headworks.system.journals.boot_journal import BootJournal
from headworks.system.journals.runtime_plans import RuntimePlans
from headworks.system.processes import own_process, release_jobs
from headworks.system.processes.own_process import OwnProcess, ProcessSpec
from headworks.system.processes.release_jobs import ReleaseJobs
from support.boot import Node, a_node
from support.waiting import until

PROBE = """
import os, resource, signal, sys, time
from headworks.foundation.sd_notify import Notify

folder, action = sys.argv[1:]
with open(folder + "/starts", "a") as file:
    print(os.getpid(), time.monotonic(), resource.getrlimit(resource.RLIMIT_NOFILE)[0], file=file)
if action == "fail":
    sys.exit("cannot probe")
notify = Notify()
notify.send("READY=1")
hangs = action == "hang" and len(open(folder + "/starts").readlines()) == 1
while True:
    time.sleep(0.05)
    if not hangs:
        notify.send("WATCHDOG=1")
"""


class Probe:
    """A home with a boot, and the spec of a process."""

    def __init__(self, node: Node, action: str) -> None:
        self.home, self.folder = Path(node.home), Path(node.home, "runtime/probe")
        self.folder.mkdir()
        (self.folder / "probe.py").write_text(PROBE)
        self.spec: ProcessSpec | None = ProcessSpec(
            folder=self.folder,
            module="probe",
            arguments=(str(self.folder), action),
            code=installed_code.BROKER,
            grace_s=5.0,
            rank=0.0,
            environment={"PYTHONPATH": str(self.folder)},
            watchdog_s=1.0,
            limits={"nofile": (100, 100)},
            restart_s=(0.05, 0.2),
        )

    @property
    def starts(self) -> list[tuple[int, float, int]]:
        """Return the PID, start time and open file limit of each started process."""
        file = self.folder / "starts"
        lines = file.read_text().splitlines() if file.exists() else []
        return [(int(pid), float(at), int(files)) for pid, at, files in map(str.split, lines)]

    @contextmanager
    def connection(self) -> Iterator[BootConnection]:
        """The boot connection of one system process."""
        controller: Any = SimpleNamespace(state=State(), on_commit=[], report=lambda *events: None)
        with closing(BootJournal(self.home / Layout.BOOT_FOLDER)) as journal:
            boot_connection = BootConnection(str(self.home), Clock.of(self.home), controller, journal)
            with closing(RuntimePlans(self.home)) as boot_connection.plans:
                yield boot_connection

    @asynccontextmanager
    async def supervised(self) -> AsyncIterator[OwnProcess]:
        """Supervise the process as one system process would."""
        with self.connection() as boot_connection:
            process = OwnProcess(boot_connection, "@probe", lambda: self.spec)
            async with in_background(boot_connection.follow(), process.follow()):
                yield process

    @asynccontextmanager
    async def jobs(self, *, is_late: bool = False) -> AsyncIterator[ReleaseJobs]:
        """As `supervised`, for release jobs. `is_late`: they are followed only after boot was connected."""
        with self.connection() as boot_connection:
            make = partial(ReleaseJobs, str(self.home), boot_connection, "job")
            jobs = None if is_late else make()
            async with in_background(boot_connection.follow()):
                await until(lambda: boot_connection.up)
                yield jobs or make()


@asynccontextmanager
async def in_background(*work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    tasks = [asyncio.create_task(job) for job in work]
    yield
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def test_a_failing_process_is_restarted_with_increasing_backoff() -> None:
    async def scenario(probe: Probe) -> None:
        async with probe.supervised() as process:
            assert not await process.come_up()
            assert process.trouble() == "the probe failed to start: cannot probe"
            await until(lambda: len(probe.starts) >= 5)
            waits = [later - earlier for (_, earlier, _), (_, later, _) in pairwise(probe.starts[:5])]
            assert all(wait >= least for wait, least in zip(waits, (0.1, 0.2, 0.2, 0.2), strict=True)), waits

    with a_node() as node:
        node.start()
        asyncio.run(scenario(Probe(node, "fail")))


def test_a_process_that_hangs_is_replaced() -> None:
    async def scenario(probe: Probe) -> None:
        async with probe.supervised() as process:
            assert await process.come_up()
            await until(lambda: process.restarts == 1 and process.up.is_set())
            assert [files for _, _, files in probe.starts] == [100, 100]

    with a_node() as node:
        node.start()
        asyncio.run(scenario(Probe(node, "hang")))


def test_a_helper_process_is_adopted_unless_its_settings_changed() -> None:
    async def scenario(probe: Probe) -> None:
        async with probe.supervised() as process:
            assert await process.come_up()
        async with probe.supervised() as process:
            await until(process.up.is_set)
            assert process.run == "@probe#1" and len(probe.starts) == 1
        assert probe.spec is not None
        probe.spec = replace(probe.spec, settings="others")
        async with probe.supervised() as process:
            await until(lambda: process.run == "@probe#2" and process.up.is_set())
            probe.spec = None
            process.wake.set()
            await until(lambda: not process.run)
        assert len(probe.starts) == 2

    with a_node() as node:
        node.start()
        asyncio.run(scenario(Probe(node, "serve")))


def test_the_next_system_process_finds_a_release_job_and_sees_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(probe: Probe) -> None:
        program = probe.folder / "job.py"
        program.write_text("import os, time; print(os.getpid(), flush=True); time.sleep(1000)")
        monkeypatch.setattr(release_jobs, "MODULE", "job")
        monkeypatch.setattr(own_process, "preserved_environment", lambda: {"PYTHONPATH": str(probe.folder)})
        async with probe.jobs() as jobs:
            await jobs.start("shop")
            started = dict(jobs.running)
        async with probe.jobs(is_late=True) as jobs:
            await jobs.start("shop")
            assert jobs.running == started
        async with probe.jobs() as jobs:
            assert jobs.running == started and started["shop"].startswith("@job/shop#")
            log = probe.home / Layout.DEPLOYMENTS / "shop/log"
            await until(lambda: log.read_text().endswith("\n"))
            jobs.changed.clear()
            os.kill(int(log.read_text()), signal.SIGKILL)
            await until(jobs.changed.is_set)
            assert not jobs.running and "shop" in jobs.ended_at

    with a_node() as node:
        node.start()
        asyncio.run(scenario(Probe(node, "serve")))


def test_a_start_that_is_refused_is_tried_again(capfd: pytest.CaptureFixture[str]) -> None:
    async def scenario(probe: Probe) -> None:
        spec = probe.spec
        assert spec is not None
        probe.spec = replace(spec, limits={"nofile": (200, 100)})  # more than the hard limit
        async with probe.supervised() as process:
            await until(lambda: "cannot start @probe#1" in capfd.readouterr().err)
            assert not process.run
            probe.spec = spec
            assert await process.come_up()
            assert process.run == "@probe#2"

    with a_node() as node:
        node.start()
        asyncio.run(scenario(Probe(node, "serve")))
