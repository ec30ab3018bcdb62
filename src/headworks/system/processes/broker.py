"""The embedded broker: when it runs, and how it is started.

It runs once a topic or a stage is declared, its address is configured, topics exist already, or `hw topic` needs it.
From then on it keeps running. With `streams: kafka://…` there is no embedded broker: the external cluster is used.

Read next: `own_process.py` (starts and watches it), `headworks/streams/__main__.py` (the broker),
`system/processes/declared_topics.py`.
"""

from __future__ import annotations

import pwd
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks import files
from headworks.config.cluster_connection import place_of
from headworks.home import Layout
from headworks.host import installed_code
from headworks.model.specs import PlatformSpec
from headworks.streams.address import bootstrap_of
from headworks.streams.kafka.connection import ClusterConnection
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.controller import Controller
from headworks.system.processes.broker_access import AccessWriter
from headworks.system.processes.own_process import OwnProcess, ProcessSpec

EMBEDDED = "embedded"
GRACE_S = 20.0  # to answer the last requests and sync their records
WATCHDOG_S = 60.0
SECRETS_S = 10.0  # so often passwords are read again
RANK = -1.0  # after all units, which may have something to write until their end


class Broker:
    """The broker of the platform, embedded or external."""

    def __init__(self, home: str, controller: Controller, boot_connection: BootConnection) -> None:
        self._home, self._controller = home, controller
        self._folder = Path(home) / Layout.BROKER_FOLDER
        self._asked = False
        self._guests = b""
        self._access = AccessWriter(home)
        self.process = OwnProcess(boot_connection, "@broker", self._wanted)
        controller.on_commit.append(self.process.on_commit)

    @property
    def _platform(self) -> PlatformSpec:
        return self._controller.state.spec or PlatformSpec("", {})

    @property
    def engine(self) -> str:
        """`engines: {streams: …}` as it is applied."""
        return self._platform.engines.get("streams", EMBEDDED)

    @property
    def external(self) -> bool:
        """Whether the topics are in an external cluster."""
        return self.engine.startswith("kafka")

    @property
    def state(self) -> str:
        """off, starting, up, or external."""
        if self.external:
            return "external"
        return self.process.state

    def bootstrap(self) -> str:
        """Where clients connect."""
        return bootstrap_of(self._home, self.engine)

    def place(self) -> str | ClusterConnection:
        """What clients need to connect, with passwords. Raises Refused when one cannot be read."""
        return place_of(self._home, self.engine)

    async def come_up(self) -> bool:
        """Start it if it is not running. Returns whether it is ready."""
        self._asked = True
        return self.external or await self.process.come_up()

    def trouble(self) -> str:
        """Why the embedded broker does not start; empty if there is no problem."""
        return "" if self.external else self.process.trouble()

    def _wanted(self) -> ProcessSpec | None:
        is_needed = self._asked or self.process.run or self._platform.topics or self.engine != EMBEDDED
        is_needed = is_needed or self._platform.broker is not None
        is_needed = is_needed or any(unit.stage is not None for unit in self._platform.units.values())
        if self.external or not (is_needed or self._has_topics()):
            return None
        return ProcessSpec(
            folder=self._folder,
            module="headworks.streams",
            arguments=(self._home,),
            code=installed_code.BROKER,
            grace_s=GRACE_S,
            rank=RANK,
            watchdog_s=WATCHDOG_S,
            settings=self.engine,
            refresh_s=SECRETS_S if self._platform.broker is not None else None,
            prepare=self._prepare,
        )

    def _has_topics(self) -> bool:
        return any(not folder.name.startswith("__") for folder in Path(self._home, Layout.TOPICS).glob("*-*"))

    def _prepare(self) -> None:
        """Write its address, who may log in, and which topics clients of other users may use. The broker looks there
        now and then.
        """
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.bootstrap()
        self._access.write(self._platform.broker)
        platform, users = self._platform, []
        for name in sorted({unit.user for unit in platform.units.values() if unit.user}):
            with suppress(KeyError):  # a unit with an unknown user does not start either
                users.append(pwd.getpwnam(name).pw_uid)
        guests = msgspec.json.encode({"topics": platform.shared_topics, "users": users})
        if guests != self._guests:
            files.replace(Path(self._home, Layout.BROKER_GUESTS), guests)
            self._guests = guests
