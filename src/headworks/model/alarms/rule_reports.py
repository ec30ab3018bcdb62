"""The request in which the stage of a topic's rules reports for all of them, in MessagePack.

Read next: `stage/alarms/rule_stage.py` and `system/api/alarms/rule_reports.py`.
"""

import msgspec

from headworks.model.alarms.rules import AlarmReport, KeysToRetire
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import TargetState

PATH = "/v1/self/stage/rules"
BYTES_MAX = 64 << 20


class RuleStatus(msgspec.Struct, frozen=True):
    """The progress of a rule. `target` and its line for `hw ps` are omitted if only the other fields have changed."""

    counts: RecordCounts
    evaluated_s: float  # see `TargetState`
    target: TargetState | None = None
    line: str = ""


class RuleReport(msgspec.Struct, frozen=True, omit_defaults=True):
    """The news of one run, which only its own token can report. The body is a list of them."""

    token: str
    status: RuleStatus | None = None
    alarms: AlarmReport | None = None
    exit_status: int | None = None
    wants_facts: bool = False  # see `stage/memory.py`


class RuleReceipt(msgspec.Struct, frozen=True, omit_defaults=True):
    """The response has one for each report. `has_target` is false if the next status must be complete."""

    has_target: bool = False
    alarms: KeysToRetire | None = None
    facts: dict[str, str] | None = None
