"""Lists the paused schedules and triggers with user, time and reason, for the console's banner.

The effect of a pause is defined in `core/supervision/start_blockers.py`.
"""

from collections.abc import Mapping

import msgspec

from headworks.core.supervision.operator_requests import NEVER
from headworks.model.cluster.merged_response import MergedResponse
from headworks.model.state import Pause, State
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.supervision.schedule import scheduled_units

UNITS_MAX = 10_000  # listed by name


class PauseShape(msgspec.Struct, frozen=True):
    """Units that were paused together. `until` is null if only `hw resume` ends the pause.

    `everything`: all units with schedules or triggers were paused at once.
    """

    by: str
    at: float
    until: float | None
    reason: str
    everything: bool
    units: list[str]


class Pauses(MergedResponse, frozen=True):
    """Response of GET /v1/pauses. `scheduled` counts the units with schedules or triggers."""

    pauses: list[PauseShape]
    scheduled: int
    schema: str = "hw.pauses/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Pauses], here: str, query: Mapping[str, str]) -> Pauses:
        """Concatenate the nodes' pauses and add up their counts."""
        merged = [pause for response in answers.values() for pause in response.pauses]
        return cls(merged, sum(response.scheduled for response in answers.values()))


@endpoint("GET", "/v1/pauses", role="viewer", anywhere=True)
async def pauses(context: ApiContext, http: Http) -> Pauses:
    """List paused units, with the user and reason of each pause."""
    state = context.controller.state
    return Pauses(pauses_in(state, context.clock.now().wall), len(scheduled_units(state)))


def pauses_in(state: State, now: float) -> list[PauseShape]:
    """Return all pauses: platform-wide ones first, then newest first."""
    units_by_pause: dict[tuple[Pause, float], list[str]] = {}
    for spec in scheduled_units(state)[:UNITS_MAX]:
        trigger_state = state.trigger_states.get(spec.full_name)
        if trigger_state is not None and trigger_state.paused_until is not None and trigger_state.paused_until > now:
            pause = trigger_state.pause or Pause("", 0.0)  # a stored pause may lack the details
            units_by_pause.setdefault((pause, trigger_state.paused_until), []).append(spec.full_name)
    shapes = [
        PauseShape(pause.by, pause.at, None if until >= NEVER else until, pause.reason, pause.everything, units)
        for (pause, until), units in units_by_pause.items()
    ]
    return sorted(shapes, key=lambda shape: (not shape.everything, -shape.at))
