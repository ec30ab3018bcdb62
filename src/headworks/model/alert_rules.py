"""Alert rules on data. Each runs as a stage that reports its alarms to the system process. Pure.

Read next: `config/building/alert_rules.py`, `stage/rules/alert_rule.py`.
"""

from __future__ import annotations

import msgspec

EVIDENCE_S = 10.0  # between a rule's reports that it is being evaluated
ALARMS_MAX = 20  # per rule; further keys share one condition
FIRING = "firing"  # the `state` of a transition


class RuleSpec(msgspec.Struct, frozen=True):
    """A threshold (`when`) or a limit on silence. `when`, `until` and `by` are SQL expressions."""

    name: str
    when: str = ""
    until: str = ""
    for_s: float = 0.0
    silent_s: float = 0.0
    key: str = ""  # a glob pattern for the keys of the records that count
    by: str = ""  # replaces the record's key as the subject
    forget_s: float = 0.0  # 0: never
    where: str = ""  # a predicate of `model/predicate.py`, for a trigger
    notifies: bool = True  # False for a trigger

    @property
    def sql(self) -> str:
        """The query that judges one record."""
        when, by = self.when or "null", self.by or "null"
        recovers = f"not not ({self.until}\n)" if self.until else f"not ({when}\n)"
        return f"select not not ({when}\n) as violates, {recovers} as recovers, ({by}\n) as subject from records"


class Alarm(msgspec.Struct, frozen=True):
    """A key that violates a rule. It is empty for the whole topic."""

    key: str
    text: str


class Alarms(msgspec.Struct, frozen=True):
    """The oldest alarms of a rule, the number of the others, and the wall-clock time at which the newest began."""

    listed: list[Alarm]
    more: int = 0
    newest_at: float = 0.0


def rule_unit(rule: str) -> str:
    """The full name of the stage that runs a rule, such as `hot` or `shop/hot`."""
    app, _, name = rule.rpartition("/")
    return f"{app or 'main'}/alert-{name}"
