"""Reads nginx's request logs, counts the requests of each service, and passes the lines on to `hw logs`.

The lines belong to a pseudo-unit, `NAME-requests`. In the service's own log, a client could satisfy its log checks.
"""

import os
import re
import time
from bisect import bisect_left
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import accumulate
from pathlib import Path

from headworks.errors import Error
from headworks.foundation import files
from headworks.host.output.output import Output
from headworks.model.specs import UnitSpec
from headworks.model.supervision.routes import Traffic
from headworks.nodes.virtual_hosts import short_name

READ_BYTES_MAX = 4 << 20  # per service and pass; older lines are skipped
FILE_BYTES_MAX = 1 << 20  # a log is truncated once this much has been read
WINDOW_S, SLICE_S = 300.0, 10.0
BUCKETS_S = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 60.0)
METRICS = {
    "headworks_http_requests_total": ("counter", "Requests to a service with `proxy:`, by class of status code"),
    "headworks_http_request_seconds_total": ("counter", "Duration of those requests, without WebSockets"),
    "headworks_http_requests_within_total": ("counter", "Those that took at most `le` seconds, as histogram buckets"),
}
_LINE_END = re.compile(rb" (\d)\d\d \d+B (\d+\.\d+)s$", re.MULTILINE)


class _Counts:
    def __init__(self) -> None:
        self.by_class, self.by_bucket, self.seconds = [0] * 10, [0] * (len(BUCKETS_S) + 1), 0.0

    def add(self, status_class: int, duration_s: float, count: int) -> None:
        self.by_class[status_class] += count
        if status_class != 1:  # a WebSocket is logged when it closes
            self.by_bucket[bisect_left(BUCKETS_S, duration_s)] += count
            self.seconds += duration_s * count


class TrafficLog:
    """The counters since this process started. Only `read` blocks."""

    def __init__(self, directory: Path, output: Output) -> None:
        self._directory, self._output = directory, output
        self._started_at = time.monotonic()
        self._offsets = {path.name: path.stat().st_size for path in directory.glob("*")}
        self._totals: dict[str, _Counts] = {}
        self._slices: dict[str, deque[tuple[float, _Counts]]] = {}

    def read(self, units: Mapping[str, UnitSpec], routed: set[str]) -> None:
        """Consume the logs of the routed units, and delete the others."""
        self._totals = {unit: self._totals.get(unit) or _Counts() for unit in routed}
        self._slices = {unit: self._slices.get(unit) or deque(maxlen=int(WINDOW_S / SLICE_S)) for unit in routed}
        for name in self._offsets.keys() - set(map(short_name, routed)):
            files.remove(self._directory / name)
            del self._offsets[name]
        for unit in routed:
            with suppress(OSError, Error):  # a full disk must not affect routing
                if lines := self._new_lines(short_name(unit)):
                    self._count(unit, lines)
                    spec, instance = units.get(unit), f"{unit}-requests"
                    if spec is not None and spec.proxy is not None and spec.proxy.log and instance not in units:
                        self._output.configure(instance, spec.logs)
                        with self._output.prepare(f"{instance}#1", merge=True).stdout.open("ab") as log:
                            log.write(lines)

    def _new_lines(self, name: str) -> bytes:
        path, offset = self._directory / name, self._offsets.setdefault(name, 0)
        if (size := path.stat().st_size) == offset:
            return b""
        start = max(offset if offset < size else 0, size - READ_BYTES_MAX)
        with path.open("rb") as file:
            file.seek(start)
            lines = file.read(2 * READ_BYTES_MAX)
        self._offsets[name] = start + len(lines)
        if size > FILE_BYTES_MAX:
            os.truncate(path, 0)
            self._offsets[name] = 0
        return lines

    def _count(self, unit: str, lines: bytes) -> None:
        now, slices = time.monotonic(), self._slices[unit]
        if not slices or now - slices[-1][0] >= SLICE_S:
            slices.append((now, _Counts()))
        for (status_class, duration), count in Counter(_LINE_END.findall(lines)).items():
            for counts in (self._totals[unit], slices[-1][1]):
                counts.add(int(status_class), float(duration), count)

    def recent(self, unit: str) -> Traffic | None:
        """The recent traffic of a service; None if this node does not route it."""
        if (slices := self._slices.get(unit)) is None:
            return None
        now = time.monotonic()
        recent = [counts for at, counts in slices.copy() if now - at < WINDOW_S]
        within = list(accumulate(map(sum, zip(*(counts.by_bucket for counts in recent), strict=True))))
        p50, p95 = (
            BUCKETS_S[bisect_left(within, quantile * within[-1], hi=len(BUCKETS_S) - 1)] if any(within) else None
            for quantile in (0.5, 0.95)
        )
        requests, errors = (sum(sum(counts.by_class[first:]) for counts in recent) for first in (0, 5))
        return Traffic(requests, errors, p50, p95, round(min(WINDOW_S, now - self._started_at), 1))

    def samples(self) -> Iterator[tuple[str, dict[str, str], float]]:
        """The values of `METRICS`."""
        for unit, counts in sorted(self._totals.items()):
            for number in range(1, 6):
                yield "headworks_http_requests_total", {"unit": unit, "code": f"{number}xx"}, counts.by_class[number]
            yield "headworks_http_request_seconds_total", {"unit": unit}, counts.seconds
            for bound, count in zip((*BUCKETS_S, "+Inf"), accumulate(counts.by_bucket), strict=True):
                yield "headworks_http_requests_within_total", {"unit": unit, "le": str(bound)}, count
