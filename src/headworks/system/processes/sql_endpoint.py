"""Runs the SQL endpoint (`historian/endpoint/`) while `sql:` is configured, and reports its faults."""

from collections.abc import Iterator
from pathlib import Path

import msgspec

from headworks.errors import Refused
from headworks.home import Layout
from headworks.host import installed_code
from headworks.model.health.conditions import Condition
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.controller import Controller
from headworks.system.processes.own_process import OwnProcess, ProcessSpec
lazy from headworks.streams.certificate import valid_until  # it loads OpenSSL

GRACE_S = 3.0
WATCHDOG_S = 60.0
RANK = 0.0  # stops with the units, before the broker


class SqlEndpoint:
    """Supervises the process."""

    def __init__(self, home: Path, controller: Controller, boot_connection: BootConnection) -> None:
        self._home = home
        self._controller = controller
        self.process = OwnProcess(boot_connection, "@sql", self._wanted)
        controller.on_commit.append(self.process.on_commit)

    def conditions(self) -> Iterator[Condition]:
        """Reads files."""
        platform = self._controller.state.spec
        if platform is None or platform.sql is None:
            return
        if problem := self.process.trouble():
            text = f"the SQL endpoint cannot start: {problem.partition(': ')[2]}"
            yield Condition("sql", text, f"see {self._home / Layout.SQL_LOG}", failed=True)
        elif platform.sql.certificate:
            try:
                valid_until(platform.sql.certificate, platform.sql.key)
            except Refused as error:
                text = f"clients cannot connect to the SQL endpoint: {error.message}"
                yield Condition("sql", text, "replace the files of `sql.tls`; no restart is needed", failed=True)

    def _wanted(self) -> ProcessSpec | None:
        platform = self._controller.state.spec
        if platform is None or platform.sql is None:
            return None
        settings = (msgspec.json.encode(platform.sql).decode(), platform.zone)
        return ProcessSpec(
            folder=self._home / Layout.SQL_FOLDER,
            module="headworks.historian.endpoint",
            arguments=(str(self._home), *settings),
            code=installed_code.EVERYTHING,
            grace_s=GRACE_S,
            rank=RANK,
            watchdog_s=WATCHDOG_S,
            settings=" ".join(settings),
            prepare=self._prepare,
        )

    def _prepare(self) -> None:
        (self._home / Layout.SQL_FOLDER).mkdir(mode=0o700, parents=True, exist_ok=True)
