"""A URL that is polled, as a source. Each call of `receive` reads one page, so memory does not grow with a poll."""

import logging
import time

from headworks.connectors.http.runtime.endpoint import HttpEndpoint
from headworks.connectors.http.runtime.pages import PagedPoll
from headworks.errors import Refused, Unavailable
from headworks.foundation.durations import duration
from headworks.model.signals.device_readings import SourceStatus
from headworks.stage.live_source import Connection, LiveSource, malformed
from headworks.stage.missed_input import PollSchedule
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

RETRY_S_MAX = 30.0
log = logging.getLogger("headworks")


class HttpPoller(LiveSource):
    """See `LiveSource`. A failed poll sets `warning` instead of raising, so downstream windows keep closing.

    A failed page is retried until the next poll is due. Only a complete poll clears `warning`.
    """

    notes_time = True

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._endpoint, self._route = HttpEndpoint(route.source), route
        self._schedule = PollSchedule(duration(route.source.options["every"]))
        self._request_at = 0.0
        self._poll: PagedPoll | None = None
        self._outage: str | None = None  # until the first request has ended

    def status(self) -> SourceStatus:
        outage = self._outage
        return SourceStatus(outage=outage or "", is_starting=outage is None, poll_s=self._schedule.every_s)

    def receive(self, wait_s: float) -> list[Record]:
        if (early_s := self._request_at - time.monotonic()) > 0:
            self._stopping.wait(min(wait_s, early_s))
            return []
        if (poll := self._poll) is None:
            self.count_restart_gap(self._schedule.every_s)
            self.missed.skipped(self._schedule.advance(), self._schedule.every_s, is_reported=bool(self.warning))
            poll = self._poll = self._new_poll()
        requested_s = time.monotonic()
        try:
            records = poll.read_page()
        except Unavailable as error:
            self._request_at = max(min(self._schedule.due_at, time.monotonic() + RETRY_S_MAX), self._endpoint.retry_at)
            self._poll = poll if self._request_at < self._schedule.due_at else None
            self._set_warning(_incomplete(poll, error) if poll.pages else f"polling failed: {error}")
            self._outage = "" if poll.pages else self.warning
            return []
        except Refused as error:
            records = [malformed(Record(None, poll.body, (), time.time_ns() // 1_000_000), error.message)]
        if self._outage != "":
            self.connection = Connection(requested_s)
        self._outage = ""
        if not records and not self.is_holding:
            self.note = ""  # empty polls commit nothing, and must not count as a gap after a restart
        if not poll.resource:
            self._poll, self._request_at = None, self._schedule.due_at
            self._set_warning(poll.gap and _incomplete(poll, poll.gap))
        return records

    def newest(self, count: int) -> list[Record]:
        poll, records = self._new_poll(), list[Record]()
        while poll.resource and len(records) < count:
            records += poll.read_page()
        self.warning = poll.gap and _incomplete(poll, poll.gap)
        return records[:count]

    def close(self) -> None:
        self._endpoint.close()

    def _new_poll(self) -> PagedPoll:
        return PagedPoll(self._endpoint, self._route.source.options, self._route.spec.payload_format)

    def _set_warning(self, warning: str) -> None:
        if warning != self.warning:
            log.warning("%s", warning or "polling has recovered")
        self.warning = warning


def _incomplete(poll: PagedPoll, reason: object) -> str:
    return f"the poll is incomplete after page {poll.pages}: {reason}"
