"""A change of a chain of stages waits for the change before it.

The stages hand over by their offsets (`stage/chain.py`). These describe a whole chain only when each stage has joined
its source, so an earlier second change can make a stage read records again. The wait has a limit, because a stage with
a wrong target never joins, and only another change corrects it.

Who calls this: `config.py`, `file_rollback.py`, `apps.py`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence

from headworks.host.process_log import log
from headworks.model.specs import UnitSpec
from headworks.model.stages import TargetState, parse_address
from headworks.names import LISTED_MAX, short
from headworks.system.api.context import ApiContext

WAIT_S_MAX, LOOK_S = 20.0, 0.1


async def wait_for_chains(context: ApiContext, old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]) -> str:
    """Wait until the stages whose chain is about to change have joined it. Returns a warning if some have not."""
    rewired = {name: wiring for name, unit in old.items() if (wiring := _wiring(unit)) != _wiring(new.get(name))}
    until = time.monotonic() + WAIT_S_MAX
    while rewired and (late := _joining(context, rewired)):
        if time.monotonic() > until:
            names = ", ".join(map(short, late[:LISTED_MAX]))
            warning = f"the chain was changed before {names} had joined it: records may arrive twice, or miss a stage"
            log(warning)
            return warning
        await asyncio.sleep(LOOK_S)
    return ""


def _wiring(unit: UnitSpec | None) -> Mapping[str, str]:
    return unit.stage.wiring if unit is not None and unit.stage is not None else {}


def _joining(context: ApiContext, wirings: Mapping[str, Mapping[str, str]]) -> list[str]:
    """The instances that should run, and do not read their source yet."""
    said = context.unit_data.stage_targets()
    return [
        name
        for name, one in context.controller.state.instances.items()
        if (wiring := wirings.get(one.unit)) and one.up and not one.held and not has_joined(said.get(name, ()), wiring)
    ]


def has_joined(targets: Sequence[TargetState], wiring: Mapping[str, str]) -> bool:
    """Whether a process reads what the wiring says. One that is about to be replaced still reports its old source."""
    return bool(targets) and all(
        not one.joining and one.group in wiring and parse_address(wiring[one.group]).name == one.source
        for one in targets
    )
