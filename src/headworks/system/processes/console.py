"""Decides when the console process runs, and how it is started.

It runs if `console:` is configured, or once `hw console` has requested it. Like any other client, it uses only the API.

Read next: `own_process.py` (supervision), `headworks/console/` (the process), `system/access/` (authentication).
"""

from pathlib import Path

import msgspec

from headworks.home import Layout
from headworks.host import installed_code
from headworks.model.specs import ConsoleSpec
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.controller import Controller
from headworks.system.processes.own_process import OwnProcess, ProcessSpec

GRACE_S = 3.0
WATCHDOG_S = 60.0
RANK = -2.0  # stops after all units and the broker, so that users can watch the shutdown


class Console:
    """Supervises the platform's web console."""

    def __init__(self, home: str, controller: Controller, boot_connection: BootConnection) -> None:
        self._home, self._controller = home, controller
        self._directory = Path(home) / Layout.CONSOLE_FOLDER
        self._is_requested: bool | None = None  # requested by a user; None: unknown since this process started
        self.process = OwnProcess(boot_connection, "@console", self._wanted)
        controller.on_commit.append(self.process.on_commit)

    @property
    def configured(self) -> ConsoleSpec | None:
        """The applied `console:` section."""
        spec = self._controller.state.spec
        return spec.console if spec is not None else None

    @property
    def state(self) -> str:
        """`off`, `starting` or `up`."""
        return self.process.state

    def url(self) -> str:
        """Return the console's URL; empty if none is configured and it has never listened."""
        configured = self.configured
        if configured is not None and configured.url:
            return configured.url.rstrip("/") + "/"
        try:
            address = Path(self._home, Layout.CONSOLE_ADDRESS).read_text().strip()
        except OSError:
            return ""
        return f"http://{address}/"

    async def come_up(self) -> bool:
        """Start the console if necessary, and return whether it is ready."""
        self._is_requested = True
        return await self.process.come_up()

    def stop(self) -> None:
        """Stop the console, unless `console:` is configured."""
        self._is_requested = False
        self.process.wake.set()

    def _wanted(self) -> ProcessSpec | None:
        configured = self.configured
        if self._is_requested is None and (configured is not None or self.process.run):
            self._is_requested = configured is None  # running without `console:` implies a request, so keep it running
        if configured is None and not self._is_requested:
            return None
        spec = self._controller.state.spec
        fields = msgspec.to_builtins(configured or ConsoleSpec()) | {"platform_zone": spec.zone if spec else "UTC"}
        settings = msgspec.json.encode(fields).decode()
        return ProcessSpec(
            folder=self._directory,
            module="headworks.console",
            arguments=(self._home, settings),
            code=installed_code.EVERYTHING,
            grace_s=GRACE_S,
            rank=RANK,
            watchdog_s=WATCHDOG_S,
            settings=settings,
            prepare=self._prepare,
        )

    def _prepare(self) -> None:
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
