"""Release jobs: short-lived processes that deploy, fetch or build a release of an app.

Boot starts them, so they survive the system process, and its successor adopts them. Unlike the processes of
`own_process.py`, they are not restarted: the caller checks the outcome and starts another job if necessary.

Used by `dropped_archives.py`, `release_repair.py` and `system/cluster/apps/release_fetch.py`.
"""

import asyncio
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from headworks.home import Layout
from headworks.host import installed_code
from headworks.host.boot_client import BootClient
from headworks.names import instance_of
from headworks.system.boot.connection import BootConnection
from headworks.system.processes import own_process
from headworks.system.processes.own_process import ProcessSpec

MODULE = "headworks.operations.releases"
GRACE_S = 20.0  # a build may be slow to stop
RANK = 1e5  # at shutdown, jobs stop before the units


class ReleaseJobs:
    """The jobs of one kind, such as `deploy`. Their runs are named `@deploy/APP#NUMBER`."""

    def __init__(self, home: str, boot_connection: BootConnection, kind: str) -> None:
        self._home, self._boot_connection, self._kind, self._prefix = home, boot_connection, kind, f"@{kind}/"
        self.running: dict[str, str] = {}  # app: run
        self.ended_at: dict[str, float] = {}  # app: when its last job ended (monotonic)
        self.changed = asyncio.Event()  # set when a job exits, or boot has listed the running jobs
        self._last_ended: dict[str, str] = {}  # app: run
        self._is_listed = False
        boot_connection.on_seen.append(self._boot_seen)
        boot_connection.on_own.append(self._on_event)

    def close(self) -> None:
        """Stop tracking the jobs. They keep running."""
        self._boot_connection.on_seen.remove(self._boot_seen)
        self._boot_connection.on_own.remove(self._on_event)

    @property
    def can_start(self) -> bool:
        """Whether boot is connected and not shutting down."""
        return self._boot_connection.up and not self._boot_connection.leaving

    async def start(self, app: str, *arguments: str) -> None:
        """Start a job for an app, unless one is running. Its arguments are the kind, the home and `arguments`."""
        if not self._is_listed:  # boot was connected before this object was created
            await self._boot_seen(self._boot_connection.boot)
        if app in self.running:
            return
        run, directory = f"{self._prefix}{app}#{time.time_ns() // 1_000_000}", Path(self._home, Layout.DEPLOYMENTS, app)
        await asyncio.to_thread(directory.mkdir, mode=0o700, parents=True, exist_ok=True)
        spec = ProcessSpec(
            directory, MODULE, (self._kind, self._home, *arguments), installed_code.EVERYTHING, GRACE_S, RANK
        )
        self.running[app] = run
        try:
            await own_process.start(self._boot_connection, run, spec)
        except BaseException:
            self.running.pop(app, None)
            raise

    async def _boot_seen(self, boot: BootClient, _: object = None) -> None:
        """List the running jobs. The live runs that the connection passes include only units."""
        live_runs = {run["run"] for run in (await boot.call("list"))["runs"] if not run.get("ended")}
        live_runs -= set(self._last_ended.values())  # an exit event may overtake the response
        self.running = {self._app_of(run): run for run in live_runs if run.startswith(self._prefix)}
        self._is_listed = True
        self.changed.set()

    def _on_event(self, message: Mapping[str, Any]) -> None:
        if message["event"] != "ended" or not message["run"].startswith(self._prefix):
            return
        app = self._app_of(message["run"])
        self._last_ended[app] = message["run"]
        if self.running.get(app) == message["run"]:
            del self.running[app]
            self.ended_at[app] = time.monotonic()
            self.changed.set()

    def _app_of(self, run: str) -> str:
        return instance_of(run.removeprefix(self._prefix))
