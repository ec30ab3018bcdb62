"""The state transition table of a consumer group. Pure.

                      GATHERED               ASSIGNED
    EMPTY ─┐     ┌───────────► COMPLETING ─────────────► STABLE
           ▼     │                  │                      │
          PREPARING ◄───────────────┴──────────────────────┘
                          CHANGED: members or their topics

From any state, a group becomes EMPTY when its last member leaves (DESERTED). Only an empty group can be deleted. Used
by `group.py`.
"""

from enum import Enum


class GroupState(Enum):
    """Group states, under the Kafka names that DescribeGroups reports."""

    EMPTY = "Empty"
    PREPARING = "PreparingRebalance"
    COMPLETING = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"


class GroupEvent(Enum):
    """Events that change a group's state."""

    CHANGED = "a member joined, left or changed its subscription"
    GATHERED = "all members have joined"
    ASSIGNED = "the leader assigned the partitions"
    DESERTED = "no member is left"
    DELETED = "the group was deleted"


_E, _P, _C, _S, _D = GroupState
NEXT: dict[GroupState, dict[GroupEvent, GroupState | None]] = {
    #     CHANGED GATHERED ASSIGNED DESERTED DELETED      None: cannot happen
    state: dict(zip(GroupEvent, row, strict=True))
    for state, row in {
        _E: (_P, None, None, _E, _D),
        _P: (_P, _C, None, _E, None),
        _C: (_P, None, _S, _E, None),
        _S: (_P, None, None, _E, None),
        _D: (None, None, None, None, _D),
    }.items()
}
assert set(NEXT) == set(GroupState), "every state needs a row in the transition table"


def next_state(state: GroupState, event: GroupEvent) -> GroupState:
    """The state that follows an event."""
    new = NEXT[state][event]
    assert new is not None, f"{event.name} in the state {state.name}"
    return new
