"""The connection to the boot process, which reconnects automatically.

After connecting, it passes boot's process list to the loop as `BootSeen`, so that the loop can reconcile. Boot then
streams events, replaying those it retains, so nothing is missed while either process is down.

Next: `messages.py` (boot's messages as events), `system/runs/effects.py` (requests to boot).
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.errors import Error, Unavailable
from headworks.foundation.durations import backoff_s
from headworks.home import Layout
from headworks.host import oom_kills
from headworks.host.boot_client import BootClient
from headworks.host.boot_process import start_boot
from headworks.host.cgroups.run_group import group_of, with_group_kill
from headworks.host.clock import Clock
from headworks.host.process_log import log
from headworks.host.rule_runs import with_rule_runs
from headworks.model.events import BootLost, Event, ShutdownBegan
from headworks.model.state import State
from headworks.system.boot import messages
from headworks.system.boot.stop_settings import StopSettings
from headworks.system.journals.boot_journal import BootJournal
from headworks.system.journals.runtime_plans import RuntimePlans
from headworks.system.loop.controller import Controller

ATTEMPTS_BEFORE_RESTART = 5  # failed connection attempts before boot is presumed dead: about a second
RETRY_S, RETRY_S_MAX = 0.02, 1.0


def _restored_start(home: str) -> int | None:
    """Return the platform start in which this home was backed up, or None if it was not restored from a backup."""
    try:
        return int(Path(home, Layout.RESTORED_START).read_bytes())
    except OSError, ValueError:
        return None


class BootConnection:
    """Forwards boot's messages to the loop.

    After connecting, it awaits the `on_seen` callbacks with the connection and the live runs, then reports `BootSeen`.
    """

    def __init__(self, home: str, clock: Clock, controller: Controller, journal: BootJournal) -> None:
        self.journal = journal
        self._home, self._clock, self._controller = home, clock, controller
        self._boot: BootClient | None = None
        self.hello: dict[str, Any] = {}  # the latest response to `hello`
        self._listed_seq = 0  # the events up to this one are replayed
        self.plans: RuntimePlans  # set by assemble.py
        self.stops = StopSettings(controller)
        controller.on_commit.append(self.stops.on_commit)
        self.on_own: list[Callable[[Mapping[str, Any]], None]] = []  # called for the platform's own processes
        self.on_own_crash: Callable[[str, str, float], None] = lambda kind, cause, ran_s: None
        self.on_own_hang: Callable[[str], None] = lambda kind: None
        self.on_seen: list[Callable[[BootClient, set[str]], Awaitable[None]]] = [self.stops.boot_seen]

    @property
    def up(self) -> bool:
        """Whether boot is connected."""
        return self._boot is not None

    @property
    def ends_runs(self) -> bool:
        """Whether boot can kill runs whose lease has expired. Assumed until it has responded to `hello`."""
        return "leases" in self.hello or not self.hello

    @property
    def leaving(self) -> bool:
        """Whether the platform is shutting down, in which case boot stops all processes in order."""
        return self._controller.state.shutting_down

    @property
    def boot(self) -> BootClient:
        """The connection. Raises `Unavailable` while disconnected."""
        if self._boot is None:
            raise Unavailable(
                f"cannot reach the boot process for {self._home}: not connected",
                hint="the request is retried after reconnecting",
            )
        return self._boot

    async def follow(self) -> None:
        """Stay connected and forward events until cancelled."""
        tries, problem = 0, Error("connection closed")
        while True:
            try:
                boot = await BootClient.connect(self._home)
            except Unavailable:
                tries += 1
                await asyncio.sleep(backoff_s(tries, RETRY_S, RETRY_S_MAX))
                if tries % ATTEMPTS_BEFORE_RESTART == 0:
                    await self._restart_boot()
                continue
            try:
                await self._follow(boot)
            except Error as error:
                problem = error
            finally:
                was_up, self._boot = self._boot is not None, None
                await boot.close()
            if was_up:
                tries = 0
                self._controller.report(BootLost())
            else:  # connected, but the handshake failed
                log(f"cannot communicate with the boot process: {problem}")
                tries += 1
                await asyncio.sleep(backoff_s(tries, RETRY_S, RETRY_S_MAX))

    async def _restart_boot(self) -> None:
        """Restart a killed boot process, unless systemd does. The new process adopts the children."""
        if self.leaving or self.hello.get("guarded"):
            return
        try:
            await asyncio.to_thread(start_boot, self._home)
            log("the boot process exited; restarting it")
        except Error as error:
            log(f"cannot restart the boot process: {error}")

    async def _follow(self, boot: BootClient) -> None:
        self.hello = await boot.call("hello", wire=1)
        listed = await self.list_runs(boot)
        seen = messages.boot_seen(self.hello, listed, _restored_start(self._home))
        for callback in self.on_seen:
            await callback(boot, set(seen.alive))
        self._boot = boot
        self.plans.boot_seen(self.hello)
        initial_events: list[Event] = [seen]
        if self.hello.get("closing"):
            initial_events.append(ShutdownBegan())
        self._controller.report(*initial_events)
        self._listed_seq = int(listed.get("seq", 0))
        async for raw_message in boot.events():
            message = oom_kills.with_oom(raw_message)
            if message.get("event") == "ended":
                message = with_group_kill(group_of(self._home, message["run"]), message)
            self.journal.record_event(message)
            self.plans.on_boot_message(message)
            if str(message.get("run", "")).startswith(messages.PLATFORM_PREFIX):
                for listener in self.on_own:
                    listener(message)
                if message["event"] == "ended":  # nothing is stored about it, so boot can forget it now
                    await boot.call("forget", runs=[message["run"]])
            else:
                self.forward(message)

    def forward(self, message: Mapping[str, Any]) -> None:
        """Report a message about the run of a unit to the loop."""
        is_replayed = int(message["seq"]) <= self._listed_seq
        event = messages.event_from(self._clock.corrected(message), self._clock.steady_of, replayed=is_replayed)
        if event is not None and messages.is_accepted(self._controller.state, event):
            self._controller.report(event)

    async def list_runs(self, boot: BootClient) -> dict[str, Any]:
        """Boot's response to `list`, with the runs of rules, which share the process of their stage."""
        listed = await boot.call("list")
        return listed | {"runs": with_rule_runs(self._home, listed["runs"])}

    async def alive(self) -> frozenset[str] | None:
        """Return the runs that boot reports as alive, or None while it is unavailable."""
        try:
            return frozenset(messages.boot_seen(self.hello, await self.list_runs(self.boot)).alive)
        except Error:
            return None

    async def has_begun(self, run: str) -> bool:
        """Whether boot has started a run, even if it has since exited. Raises `Unavailable` while disconnected."""
        return any(entry["run"] == run for entry in (await self.boot.call("list"))["runs"])

    async def gone(self, state: State) -> frozenset[str]:
        """Return the runs that are alive in `state` but have exited according to boot; empty while it is down."""
        if (alive := await self.alive()) is None:
            return frozenset()
        runs = (instance.run for instance in state.instances.values())
        return frozenset(run.id for run in runs if run is not None and run.pid and run.id not in alive)

    async def refresh(self) -> None:
        """Repeat the `hello` request. While boot is unavailable, the previous response is kept."""
        with suppress(Error):
            self.hello = await self.boot.call("hello", wire=1)
