"""Gives the rules of a lane what the system process knows of their topic, from one request for all.

A rule must work without the system process, so it judges new records until that request succeeds.
Read next: `current_values.py`.
"""

import time
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from headworks.errors import Error
from headworks.model.signals.current_values import RuleStart
from headworks.records.frames import value_bytes
from headworks.stage.alarms.current_values import TopicTail, current_values, fetch_rule_start
from headworks.stage.alarms.rule_run import RuleRun
from headworks.streams.client.interface import KafkaClient

RETRY_S = 1.0
UNSETTLED_S_MAX = 15.0  # the wait for sources that restore their latest records


class StartingValues:
    """`is_awaited` while a new or changed rule lacks the current values."""

    def __init__(self, client: KafkaClient, topic: str) -> None:
        self._client, self._topic = client, topic
        self.is_awaited = True
        self._asked_at: float | None = None  # for the first time
        self._retry_at = 0.0

    def begin_backlog(self, runs: Sequence[RuleRun]) -> None:
        """Pass on what rules need before their first record, such as the devices that are unconfirmed."""
        if not runs:
            return
        with suppress(Error, OSError):
            start = _fetch(runs, with_devices=any(run.delivery.needs_current_values for run in runs))
            for run in runs:
                run.delivery.begin_backlog(start)

    def provide(self, runs: Sequence[RuleRun]) -> int:
        """Pass on the current values, if that is due, and return their size in bytes.

        The rules must be open. They never read the records before their positions, so older values would be outdated.
        """
        now = time.monotonic()
        if not self.is_awaited or now < self._retry_at:
            return 0
        self._asked_at = self._asked_at or now
        self._retry_at = now + RETRY_S
        size_bytes = 0
        if starting := [run for run in runs if run.delivery.needs_current_values]:
            try:
                start = _fetch(starting, with_devices=True)
                if not start.is_settled and now < self._asked_at + UNSETTLED_S_MAX:
                    return 0
                size_bytes = self._pass_on(start, starting)
            except Error, OSError:
                return 0
        self.is_awaited = False
        return size_bytes

    def _pass_on(self, start: RuleStart, runs: Sequence[RuleRun]) -> int:
        size_bytes = 0
        for by in {run.delivery.spec.by for run in runs}:
            current = current_values(start, TopicTail(by), self._client, self._topic)
            size_bytes += value_bytes(current.frame or ())
            for run in runs:
                if run.delivery.spec.by == by:
                    run.delivery.take_current_values(current, start)
        return size_bytes


def _fetch(runs: Sequence[RuleRun], *, with_devices: bool) -> RuleStart:
    patterns = {run.delivery.spec.key for run in runs}
    pattern = patterns.pop() if len(patterns) == 1 else ""
    return runs[0].call(partial(fetch_rule_start, pattern, with_devices=with_devices))
