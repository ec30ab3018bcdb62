"""Sends all alarms of a rule to the system process, which responds with the devices to retire.

A flood does not fit into the stage's status message, so this is a request of its own. The rule keeps working while the
system process is unavailable. Read next: `system/api/monitoring/alarms.py`.
"""

from __future__ import annotations

import time

import msgspec

from headworks.errors import Error
from headworks.model.alert_rules import AlarmReport, KeysToRetire
from headworks.stage.rules.alert_rule import AlertRule
from headworks.unit.calls import Endpoint, call_once

PATH = "/v1/self/stage/alarms"
REFRESH_S = 5.0  # between reports while the same keys are in alarm
TIMEOUT_S = 2.0


class AlarmReports:
    """`retiring` holds the key and the time of each pending retirement, by its ID."""

    def __init__(self, rule: AlertRule) -> None:
        self._rule = rule
        self.retiring = dict[str, tuple[str, float]]()
        self._retired = set[str]()
        self._sent_keys = set[bytes]()
        self._due_at = 0.0
        self._has_failed = False

    def confirm_retired(self) -> None:
        """The rule has caught up, and has committed its state without the keys in `retiring`."""
        self._retired.update(self.retiring)
        self.retiring = {}

    def send(self) -> None:
        """Report a change at once. A rule without state for any key makes no periodic requests."""
        keys, endpoint = self._rule.alarm_keys, Endpoint()
        has_news = keys != self._sent_keys or bool(self._retired)
        if time.monotonic() < self._due_at:
            is_needed = has_news and not self._has_failed
        else:
            is_needed = has_news or self._rule.has_subjects()
        if not (is_needed and endpoint.path):
            return
        body = msgspec.json.encode(AlarmReport(self._rule.alarm_details(), tuple(self._retired)))
        try:
            response = call_once(endpoint, "POST", PATH, body, TIMEOUT_S)
        except (OSError, Error):
            self._has_failed = True
        else:
            self.retiring = msgspec.json.decode(response, type=KeysToRetire).keys
            self._retired.clear()
            self._sent_keys = keys
            self._has_failed = False
        self._due_at = time.monotonic() + REFRESH_S
