"""Compares the clocks of other nodes with this server's, from the timestamps of their check-ins (`check_ins.py`).

It costs no traffic, except for one extra check-in after a node's clock was set.
"""

import time

from headworks.foundation.durations import CLOCK_UNSET_BEFORE, span
from headworks.foundation.timeline import STEP_S_MIN
from headworks.model.health.conditions import Condition, ConditionRegistry, Kind
from headworks.store.kept_lease import boottime
from headworks.system.cluster.members import EDGE_ALIVE_S, Members

SKEW_S_MAX = 60.0
EDGE_BEHIND_S_MAX = EDGE_ALIVE_S + SKEW_S_MAX  # a congested uplink delays check-ins, which looks like a slow clock


class ClockSkew:
    """Clocks are stored as offsets from the local boot time, so a step of the local clock counts at once."""

    def __init__(self, name: str, conditions: ConditionRegistry) -> None:
        self._name, self._conditions = name, conditions
        self._offsets_s: dict[str, float] = {}
        self._sent_offset_s = _own_offset_s()

    def note(self, node: str, at: float, *, is_live: bool) -> None:
        """A check-in has arrived. One from a listing may be old, so it proves only a clock that is ahead or unset."""
        if node != self._name and (is_live or not CLOCK_UNSET_BEFORE < at < time.time()):
            self._offsets_s[node] = at - boottime()

    def checked_in(self) -> None:
        """This node has sent its own time."""
        self._sent_offset_s = _own_offset_s()

    def is_check_in_due(self) -> bool:
        """Whether the local clock was set since the last check-in."""
        return abs(_own_offset_s() - self._sent_offset_s) >= STEP_S_MIN

    def update(self, members: Members) -> None:
        """Report the running nodes whose clocks differ."""
        self._offsets_s = {node: offset_s for node, offset_s in self._offsets_s.items() if node in members.seen}
        own_s, conditions = _own_offset_s(), []
        for node, offset_s in sorted(self._offsets_s.items()):
            skew_s, behind_s_max = offset_s - own_s, EDGE_BEHIND_S_MAX if members.is_edge(node) else SKEW_S_MAX
            if members.is_up(node) and not -behind_s_max < skew_s < SKEW_S_MAX:
                conditions.append(self._condition(node, skew_s))
        self._conditions.set("clock skew", conditions)

    def _condition(self, node: str, skew_s: float) -> Condition:
        amount = span(abs(round(skew_s / 60) * 60))
        return Condition(
            f"clock:skew:{node}",
            f"the clock of {node} is {amount} {'ahead of' if skew_s > 0 else 'behind'} that of {self._name}",
            "synchronise both clocks with NTP; until then, records get wrong timestamps",
            "hw node status",
            cluster_wide=True,
            kind=Kind.CLOCK,
        )


def _own_offset_s() -> float:
    return time.time() - boottime()
