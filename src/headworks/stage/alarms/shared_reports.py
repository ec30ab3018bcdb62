"""Reports the progress of all rules of a process in one message, instead of one from each rule.

Read next: `system/alarms/rule_progress.py`, for the receiver.
"""

import threading
import time
from math import ceil, inf

import msgspec

from headworks.model.alarms.rules import EVIDENCE_S, RuleProgress
from headworks.stage.run_context import current_run

INTERVAL_S_PER_RULE, INTERVAL_S_MAX = 0.1, 5.0


class SharedReports:
    """Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._progress = dict[str, RuleProgress]()  # by token
        self._sent_at = -inf
        self.has_news = False  # a count has changed

    @property
    def interval_s(self) -> float:
        """Between the reports of changed counts, and between the commits of rules whose state does not change."""
        return min(ceil(INTERVAL_S_PER_RULE * len(self._progress)), INTERVAL_S_MAX)

    def note(self, progress: RuleProgress) -> None:
        """Include a rule in the next report."""
        with self._lock:
            known = self._progress.get(progress.token)
            self.has_news |= known is None or known.counts != progress.counts
            self._progress[progress.token] = progress

    def forget(self, token: str) -> None:
        """The rule is no longer being evaluated."""
        with self._lock:
            self._progress.pop(token, None)

    def send_due(self) -> None:
        """Send a report over the channel of the calling stage, without waiting. The rules call this on a grid."""
        now = time.monotonic()
        with self._lock:
            if now - self._sent_at < (self.interval_s / 2 if self.has_news else EVIDENCE_S - INTERVAL_S_MAX / 2):
                return
            self._sent_at, self.has_news = now, False
            rules = msgspec.to_builtins(list(self._progress.values()))
        current_run().unit.talker.put(lambda outbox: outbox.state("rules", rules=rules))


shared_reports = SharedReports()
