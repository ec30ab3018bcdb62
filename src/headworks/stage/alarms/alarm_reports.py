"""Sends all alarms of a rule to the system process, which responds with the devices to retire.

A flood does not fit into the stage's status message, so this is a request of its own. The rule keeps working while the
system process is unavailable. Read next: `system/api/alarms/rule_reports.py`.
"""

import time
from collections.abc import Callable

import msgspec

from headworks.errors import Error
from headworks.model.alarms.rules import AlarmReport, KeysToRetire
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.tick.slots import next_slot
from headworks.unit.calls import Endpoint, call_once

PATH = "/v1/self/stage/alarms"
REFRESH_S = 5.0  # between reports while the same keys are in alarm
TIMEOUT_S = 2.0


def post_report(body: bytes) -> bytes:
    """Send a report. A stage that runs without a platform discards it."""
    endpoint = Endpoint()
    if not endpoint.path:
        return msgspec.json.encode(KeysToRetire({}))
    return call_once(endpoint, "POST", PATH, body, TIMEOUT_S)


class AlarmReports:
    """`retiring` holds the key and the time of each pending retirement, by its ID."""

    def __init__(self, rule: AlertRule, post: Callable[[bytes], bytes] = post_report) -> None:
        self._rule, self._post = rule, post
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

    def send(self) -> None:
        """Report a change at once. A rule without state for any key makes no periodic requests."""
        rule = self._rule
        has_news = rule.alarm_keys != self._sent_keys or bool(self._retired)
        if time.monotonic() < self._due_at:
            is_needed = (has_news or (bool(rule.unreported) and self._is_stored)) and not self._has_failed
        else:
            is_needed = has_news or bool(rule.unreported) or rule.has_subjects() or bool(self._sent_keys)
        while is_needed:
            self._send_report()
            is_needed = bool(rule.unreported) and self._is_stored and not self._has_failed
        if self._has_failed:
            rule.keep_listed()

    def _send_report(self) -> None:
        rule = self._rule
        unreported = rule.unreported.oldest()
        current = rule.open_violations() if len(unreported) == len(rule.unreported) else []
        report = AlarmReport(rule.alarm_details(), tuple(self._retired), [*unreported, *current])
        try:
            response = msgspec.json.decode(self._post(msgspec.json.encode(report)), type=KeysToRetire)
        except OSError, Error:
            self._has_failed = True
        else:
            self.retiring = response.keys
            self._retired.clear()
            self._sent_keys = rule.alarm_keys
            self._has_failed = False
            self._is_stored = response.is_stored
            if response.is_stored:
                rule.unreported.remove(unreported)
        self._due_at = next_slot(time.monotonic(), REFRESH_S)
