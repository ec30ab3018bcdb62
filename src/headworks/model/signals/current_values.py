"""What the system process gives a rule that is new or has changed, so that it can judge the present.

Read next: `signals/current_values.py`, which builds it, and `stage/alarms/current_values.py`.
"""

from typing import Literal

import msgspec

PATH = "/v1/self/alarms/current"
# Where the current values of a topic are. Other topics may hold events, which say nothing beyond their instant.
Origin = Literal["devices", "topic", "recent"]


class KnownRecord(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A latest record of the device table. `is_ordered`: its source knows that it is the newest, whatever its time."""

    key: str
    shape: int
    value: bytes
    time_ms: int
    is_ordered: bool = False
    is_retained: bool = False


class KnownDevice(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """`silent_s` is the part of `age_s` in which the source was collecting."""

    age_s: float
    silent_s: float
    is_overdue: bool = False


class FormerAlarms(msgspec.Struct, frozen=True):
    """The alarms of a rule under its former names.

    `inherited` are the open ones. `reported_until` has the Unix time at which the last violation ended, by key.
    """

    inherited: frozenset[str] = frozenset()
    reported_until: dict[str, float] = {}


class RuleStart(msgspec.Struct, frozen=True):
    """Response of GET /v1/self/alarms/current, in MessagePack.

    `records` are those of the rule's own topic, oldest first, and `devices` include those of the topics that it is
    derived from. `retired_at` has the Unix time up to which the records of a key do not count. `unconfirmed` are the
    devices that are stale or disconnected. `former` is keyed by the names of the topic's rules, and `of_rule` copies
    one entry into `inherited` and `reported_until`.
    """

    origin: Origin = "recent"
    records: list[KnownRecord] = []
    devices: dict[str, KnownDevice] = {}
    retired_at: dict[str, float] = {}
    inherited: frozenset[str] = frozenset()
    is_settled: bool = True  # False while a source has yet to restore the records that a crash has cost
    reported_until: dict[str, float] = {}
    unconfirmed: frozenset[str] = frozenset()
    former: dict[str, FormerAlarms] = {}

    def of_rule(self, name: str) -> RuleStart:
        """With the former alarms of one rule."""
        former = self.former.get(name, FormerAlarms())
        return msgspec.structs.replace(self, inherited=former.inherited, reported_until=former.reported_until)
