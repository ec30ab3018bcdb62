"""Keeps boot's stop settings in sync with the applied configuration, so that they apply without a system process.

Boot acts alone on `hw down` and when systemd or the machine shuts down. Each spawn request includes the run's stop
settings, and this module sends later changes. It compares applied and sent settings for the changed units after each
commit, and for all runs after connecting, so a restart of either process loses nothing.

Used by `assemble.py`, by `system/runs/effects.py` on each start, and by the API before it responds to `apply`.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Any

from headworks.errors import Error, Refused, Unavailable
from headworks.host.boot_client import BootClient
from headworks.host.process_log import log
from headworks.model.keys import PLATFORM_KEY, names_in
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Instance, State
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import start_task

RUNS_PER_FRAME_MAX = 1000
Settings = dict[str, Any]
SEND_TIMEOUT_S = 5.0
OLD_BOOT = (
    "the running boot process is outdated: it ignores `stop: {to: main}`, and at shutdown it uses the `stop:` "
    "settings that each unit was started with; run `hw down` and `hw up` to replace it"
)
NO_COMMANDS = (
    "the running boot process is outdated: it sends the stop signal instead of running `stop: {command: …}`; run `hw "
    "down` and `hw up` to replace it"
)


def stop_settings(spec: UnitSpec, rank: int) -> dict[str, Any]:
    """Return a unit's stop settings in the format of boot's `list`, but with the command's variables unexpanded."""
    command = {"command": list(spec.stop.command)} if spec.stop.command else {}
    settings = {
        "signal": spec.stop.signal,
        "grace_s": float(spec.stop.grace_s),
        "rank": float(rank),
        "to": spec.stop.to,
    }
    return settings | command


class StopSettings:
    """Tracks the stop settings that boot holds for each run."""

    def __init__(self, controller: Controller) -> None:
        self._controller = controller
        self._boot: BootClient | None = None
        self._sent: dict[str, Settings] = {}
        self._unasked: frozenset[str] = frozenset()  # runs that a new boot process has not started to stop
        self._lock = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()
        self.behind = False  # boot is too old to accept changes
        self._supports_stop_commands = True  # False if boot is too old for stop commands
        self.command_of: Callable[[State, str], tuple[list[str], dict[str, str]]]  # set by `EffectRunner`

    async def boot_seen(self, boot: BootClient, alive: set[str]) -> None:
        """Read boot's settings after connecting (`BootConnection.on_seen`).

        Stop commands are resent, because a new boot process has lost their environment.
        """
        listed = (await boot.call("list"))["runs"]
        self._unasked = frozenset(run["run"] for run in listed if run["state"] == "running")
        self._sent = {run["run"]: run["stop"] for run in listed if "stop" in run and "command" not in run["stop"]}
        self._supports_stop_commands = "stop_command" in await boot.call("hello", wire=1)
        try:
            await boot.call("set_stop", runs={})
            self.behind = False
        except Refused:
            self.behind = True
        self._boot = boot
        await self.send_changes()
        self._unasked = frozenset()

    def record_spawn(self, run: str, unit: UnitSpec, rank: int) -> None:
        """Record the settings that the boot process receives with a spawn request."""
        self._sent[run] = stop_settings(unit, rank)

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Send the settings that a commit changed, and forget those of finished runs."""
        names = None if PLATFORM_KEY in keys else names_in(keys, "processes")
        if self._boot is not None and not self.behind and any(self._outdated(state, names)):
            start_task(self.send_changes(), self._tasks)
        for name in names or ():
            if (instance := state.instances.get(name)) is not None and instance.last:
                self._sent.pop(instance.last.id, None)  # the next run may have begun in the same commit

    async def send_changes(self) -> None:
        """Send the changed settings to boot. Does nothing while disconnected: reconnecting compares all runs."""
        async with self._lock:
            boot, outdated = self._boot, self._outdated(self._controller.state)
            while boot is not None and not self.behind and (batch := dict(islice(outdated, RUNS_PER_FRAME_MAX))):
                self._sent |= batch
                try:
                    await self._send(boot, batch)
                except Unavailable:
                    self._boot = None
                    return
                except Error as error:  # such as an unknown signal: the run keeps its old settings
                    log(f"cannot update stop settings: {error}")

    async def _send(self, boot: BootClient, batch: dict[str, Settings]) -> None:
        """Send each run with a command separately, as its environment may be large, and the rest in one request."""
        plain = {run: stop for run, stop in batch.items() if "command" not in stop or not self._supports_stop_commands}
        if plain:
            await boot.call("set_stop", runs=plain)
        for run in batch.keys() - plain:
            try:
                command, env = await asyncio.to_thread(self.command_of, self._controller.state, run)
            except (Error, LookupError) as error:  # for example, a secret or the run no longer exists
                log(f"cannot change the stop command of {run}: {error}")
                continue
            await boot.call("set_stop", runs={run: batch[run] | {"command": command}}, env={run: env})

    async def applied(self, old: PlatformSpec | None, new: PlatformSpec) -> str:
        """Wait until boot has the settings. Return a warning for the user if boot is too old to accept them."""
        with suppress(TimeoutError):  # a busy boot gets the settings a little later
            async with asyncio.timeout(SEND_TIMEOUT_S):
                await self.send_changes()
        before = old.units if old is not None else {}
        changed = (
            unit.stop != before.get(name, unit).stop or unit.stop.to != "all" for name, unit in new.units.items()
        )
        if self.behind and any(changed):
            return OLD_BOOT
        return (
            NO_COMMANDS
            if not self._supports_stop_commands and any(unit.stop.command for unit in new.units.values())
            else ""
        )

    def _outdated(self, state: State, names: Iterable[str] | None = None) -> Iterator[tuple[str, Settings]]:
        """Yield the live runs whose settings in boot differ from the applied configuration."""
        instances = state.instances.values() if names is None else map(state.instances.get, names)
        for instance in list(instances):
            if instance is not None and (desired := self._wanted(state, instance)) is not None:
                run, stop = desired
                if self._sent.get(run) != stop:
                    yield run, stop

    def _wanted(self, state: State, instance: Instance) -> tuple[str, Settings] | None:
        """Return the run's ID and desired settings, or None if it keeps its current ones.

        A run with an outdated configuration is a different program. A stopping run needs no new settings, unless boot
        was killed before it received the stop request.
        """
        run, spec = instance.run, state.unit(instance.unit)
        if run is None or run.pid is None or spec is None or run.digest != state.index.digests.get(instance.unit):
            return None
        if run.stop_at is not None and run.id not in self._unasked:
            return None
        return run.id, stop_settings(spec, state.index.ranks.get(spec.full_name, 0))
