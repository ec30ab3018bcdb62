"""Sends all alarms of rules to the system process, which responds with the devices to retire.

The rules keep working while the system process is unavailable. Read next: `system/api/alarms/rule_reports.py`.
"""

import time
from collections import deque
from collections.abc import Callable, Sequence

from headworks.errors import Error
from headworks.model.alarms.rule_reports import RuleReceipt, RuleReport
from headworks.model.alarms.rules import AlarmReport, KeysToRetire
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.tick.slots import next_slot

REFRESH_S = 5.0  # between reports while the same keys are in alarm
REQUEST_ALARMS_MAX = 2000  # a request with so many takes no further report
type Post = Callable[[Sequence[RuleReport]], Sequence[RuleReceipt]]  # raises OSError or Error


class AlarmReports:
    """The reports of one rule. `retiring` holds the key and the time of each pending retirement, by its ID."""

    def __init__(self, rule: AlertRule) -> None:
        self._rule = rule
        self.retiring = dict[str, tuple[str, float]]()
        self._retired = set[str]()
        self._sent_keys = set[bytes]()
        self._due_at = 0.0
        self._has_failed = False
        self._is_stored = True

    @property
    def is_settled(self) -> bool:
        """Whether the system process knows that the rule has no alarms, and nothing remains to be reported."""
        return not (self._sent_keys or self._rule.alarm_keys or self._rule.unreported or self._retired or self.retiring)

    @property
    def is_retiring(self) -> bool:
        """Whether a retirement has yet to be applied or confirmed."""
        return bool(self.retiring or self._retired)

    def confirm_retired(self) -> None:
        """The rule has caught up, and has committed its state without the keys in `retiring`."""
        self._retired.update(self.retiring)
        self.retiring = {}

    @property
    def is_due(self) -> bool:
        """A change is reported at once. A rule without state for any key makes no periodic reports."""
        rule = self._rule
        has_news = rule.alarm_keys != self._sent_keys or bool(self._retired)
        if time.monotonic() < self._due_at:
            return (has_news or (bool(rule.unreported) and self._is_stored)) and not self._has_failed
        return has_news or bool(rule.unreported) or rule.has_subjects() or bool(self._sent_keys)

    def report(self) -> AlarmReport:
        """The next report. `confirm` must follow."""
        rule = self._rule
        self._unreported = rule.unreported.oldest()
        current = rule.open_violations() if len(self._unreported) == len(rule.unreported) else []
        return AlarmReport(rule.alarm_details(), tuple(self._retired), [*self._unreported, *current])

    def confirm(self, response: KeysToRetire | None) -> None:
        """Take the response to the last report, which is None if the request has failed."""
        self._due_at = next_slot(time.monotonic(), REFRESH_S)
        self._has_failed = response is None
        if response is None:
            return
        self.retiring = response.keys
        self._retired.clear()
        self._sent_keys = self._rule.alarm_keys
        self._is_stored = response.is_stored
        if response.is_stored:
            self._rule.unreported.remove(self._unreported)

    @property
    def has_more(self) -> bool:
        """Whether the last report has succeeded, but could not hold all violations."""
        return bool(self._rule.unreported) and self._is_stored and not self._has_failed

    def keep_unseen_listed(self) -> None:
        """A brief alarm stays listed until the system process can have seen it."""
        if self._has_failed:
            self._rule.keep_listed()


def send_alarms(rules: Sequence[tuple[str, AlarmReports]], post: Post) -> None:
    """Send the reports that are due, each under its token. Once a request has failed, the others wait too."""
    due = deque((token, reports) for token, reports in rules if reports.is_due)
    while due:
        senders, request = _next_request(due)
        try:
            receipts = post(request)
        except OSError, Error:
            for _, reports in (*senders, *due):
                reports.confirm(None)
            break
        for (token, reports), receipt in zip(senders, receipts, strict=True):
            reports.confirm(receipt.alarms)
            if reports.has_more:
                due.append((token, reports))
    for _, reports in rules:
        reports.keep_unseen_listed()


def _next_request(due: deque[tuple[str, AlarmReports]]) -> tuple[list[tuple[str, AlarmReports]], list[RuleReport]]:
    senders, request, count = [], [], 0
    while due and count < REQUEST_ALARMS_MAX:
        token, reports = due.popleft()
        alarms = reports.report()
        senders.append((token, reports))
        request.append(RuleReport(token, alarms=alarms))
        count += 1 + len(alarms.alarms) + len(alarms.violations)
    return senders, request
