"""A URL that is polled for JSON, as a source."""

from __future__ import annotations

import logging
import time

from headworks.durations import duration
from headworks.errors import Error, Refused
from headworks.stage.http_endpoint import HttpEndpoint
from headworks.stage.json_bodies import records_in
from headworks.stage.live_source import LiveSource, malformed
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

BODY_BYTES_MAX = 4 << 20
RETRY_S_MAX = 30.0
log = logging.getLogger("headworks")


class HttpPoller(LiveSource):
    """See `LiveSource`. A failed poll sets `doubt` instead of raising, so downstream windows keep closing."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._endpoint = HttpEndpoint(route.source)
        self._every_s, self._due_at = duration(route.source.options["every"]), time.monotonic()

    def receive(self, wait_s: float) -> list[Record]:
        if (late_s := time.monotonic() - self._due_at) < 0:
            self._stopping.wait(min(wait_s, -late_s))
            return []
        self._due_at += (late_s // self._every_s + 1) * self._every_s
        try:
            body = self._endpoint.get(BODY_BYTES_MAX)
        except Error as error:
            self._due_at = max(min(self._due_at, time.monotonic() + RETRY_S_MAX), self._endpoint.retry_at)
            self._set_doubt(f"polling failed: {error}")
            return []
        self._set_doubt("")
        try:
            return records_in(body) if body else []
        except Refused as error:
            return [malformed(Record(None, body, (), time.time_ns() // 1_000_000), error.message)]

    def newest(self, count: int) -> list[Record]:
        return records_in(self._endpoint.get(BODY_BYTES_MAX))[:count]

    def _set_doubt(self, doubt: str) -> None:
        if doubt != self.doubt:
            log.warning("%s", doubt or "polling has recovered")
        self.doubt = doubt
