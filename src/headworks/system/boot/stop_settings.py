"""Stop settings: boot stops each run as the applied configuration says, even when no system process runs.

At `hw down`, and when systemd or the machine shuts down, only boot acts. It learned with each start how to stop that
run; this module sends it later changes. It compares the applied and the sent settings: after each commit for the
changed units, and for all runs on a new connection to boot, so a restart of either process loses nothing.

Who calls this: `assemble.py`; `system/runs/effects.py` for each start; the API waits for it before it answers an
`apply`.
"""

from __future__ import annotations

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
TELL_S = 5.0
OLD_BOOT = (
    "the running boot process is outdated: it ignores `stop: {to: main}`, and at shutdown it uses the `stop:` "
    "settings that each unit was started with; run `hw down` and `hw up` to replace it"
)
NO_COMMANDS = (
    "the running boot process is outdated: it sends the stop signal instead of running `stop: {command: …}`; run `hw "
    "down` and `hw up` to replace it"
)


def stop_settings(spec: UnitSpec, rank: int) -> dict[str, Any]:
    """How boot stops a run of this unit, whatever the cause. Has the form that boot uses in `list`, except that
    variables in the command are not replaced yet.
    """
    command = {"command": list(spec.stop.command)} if spec.stop.command else {}
    how = {"signal": spec.stop.signal, "grace_s": float(spec.stop.grace_s), "rank": float(rank), "to": spec.stop.to}
    return how | command


class StopSettings:
    """The settings that boot has, by run."""

    def __init__(self, controller: Controller) -> None:
        self._controller = controller
        self._boot: BootClient | None = None
        self._sent: dict[str, Settings] = {}
        self._unasked: frozenset[str] = frozenset()  # runs that a new boot has not begun to stop
        self._turn = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()
        self.behind = False  # boot is too old to accept changes
        self._runs_commands = True  # else boot is too old for that
        self.command_of: Callable[[State, str], tuple[list[str], dict[str, str]]]  # set by `EffectRunner`

    async def boot_seen(self, boot: BootClient, alive: set[str]) -> None:
        """A new connection (`BootConnection.on_seen`): boot reports its settings. Stop commands are sent again,
        because a new boot has lost their environment.
        """
        listed = (await boot.call("list"))["runs"]
        self._unasked = frozenset(run["run"] for run in listed if run["state"] == "running")
        self._sent = {run["run"]: run["stop"] for run in listed if "stop" in run and "command" not in run["stop"]}
        self._runs_commands = "stop_command" in await boot.call("hello", wire=1)
        try:
            await boot.call("set_stop", runs={})
            self.behind = False
        except Refused:
            self.behind = True
        self._boot = boot
        await self.send_changes()
        self._unasked = frozenset()

    def boot_asked(self, run: str, unit: UnitSpec, rank: int) -> None:
        """Record the settings that the boot process receives with a spawn request."""
        self._sent[run] = stop_settings(unit, rank)

    def on_commit(self, state: State, keys: set[str]) -> None:
        """See `World.on_commit`."""
        names = None if PLATFORM_KEY in keys else names_in(keys, "processes")
        if self._boot is not None and not self.behind and any(self._different(state, names)):
            start_task(self.send_changes(), self._tasks)
        for name in names or ():
            if (instance := state.instances.get(name)) is not None and instance.last:
                self._sent.pop(instance.last.id, None)  # the next run may have begun in the same commit

    async def send_changes(self) -> None:
        """Send boot the changed settings. Without a connection this does nothing: the next connection compares all."""
        async with self._turn:
            boot, different = self._boot, self._different(self._controller.state)
            while boot is not None and not self.behind and (some := dict(islice(different, RUNS_PER_FRAME_MAX))):
                self._sent |= some
                try:
                    await self._send(boot, some)
                except Unavailable:
                    self._boot = None
                    return
                except Error as error:  # such as an unknown signal: the run keeps its old settings
                    log(f"cannot update stop settings: {error}")

    async def _send(self, boot: BootClient, some: dict[str, Settings]) -> None:
        """A message for each run with a command, as its environment may be large, and one for all others."""
        plain = {run: stop for run, stop in some.items() if "command" not in stop or not self._runs_commands}
        if plain:
            await boot.call("set_stop", runs=plain)
        for run in some.keys() - plain:
            try:
                command, env = await asyncio.to_thread(self.command_of, self._controller.state, run)
            except (Error, LookupError) as error:  # such as a secret that is gone, or the run itself
                log(f"cannot change the stop command of {run}: {error}")
                continue
            await boot.call("set_stop", runs={run: some[run] | {"command": command}}, env={run: env})

    async def applied(self, old: PlatformSpec | None, new: PlatformSpec) -> str:
        """Return once boot has the settings; or return a note for the user, if boot cannot accept them."""
        with suppress(TimeoutError):  # a busy boot gets the settings a little later
            async with asyncio.timeout(TELL_S):
                await self.send_changes()
        before = old.units if old is not None else {}
        changed = (one.stop != before.get(name, one).stop or one.stop.to != "all" for name, one in new.units.items())
        if self.behind and any(changed):
            return OLD_BOOT
        return NO_COMMANDS if not self._runs_commands and any(one.stop.command for one in new.units.values()) else ""

    def _different(self, state: State, names: Iterable[str] | None = None) -> Iterator[tuple[str, Settings]]:
        """Living runs whose settings in boot differ from the applied configuration."""
        some = state.instances.values() if names is None else map(state.instances.get, names)
        for instance in list(some):
            if instance is not None and (wanted := self._wanted(state, instance)) is not None:
                run, stop = wanted
                if self._sent.get(run) != stop:
                    yield run, stop

    def _wanted(self, state: State, instance: Instance) -> tuple[str, Settings] | None:
        """A run with another configuration than the applied one is another program: it keeps its own settings. A run
        that is being stopped has no use for new ones, unless boot was killed before it was asked.
        """
        run, spec = instance.run, state.unit(instance.unit)
        if run is None or run.pid is None or spec is None or run.digest != state.index.digests.get(instance.unit):
            return None
        if run.stop_at is not None and run.id not in self._unasked:
            return None
        return run.id, stop_settings(spec, state.index.ranks.get(spec.full_name, 0))
