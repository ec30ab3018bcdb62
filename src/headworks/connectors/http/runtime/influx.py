"""The write API of InfluxDB, for the HTTP target. Read next: `line_protocol.py`.

A point depends only on its record, so a repeated write replaces it with itself. That makes it safe to bisect a batch
that the server has partly stored.
"""

import re
import time
from collections.abc import Mapping
from math import inf
from urllib.parse import unquote

from headworks.connectors.http.runtime.line_protocol import NS_PER_MS, InfluxPoint, PointFormat
from headworks.foundation.http_session import Response
from headworks.streams.log.record_batch import Record

REMEMBERED_VALUES_MAX = 50_000  # in each of two generations
WARNING_S = 3600.0
SERIES_CHARS_SHOWN = 100
_PARTITION_STRIDE, _RESULT_STRIDE = 31_627, 100_003  # primes that keep neighbouring offsets apart
_VICTORIA_METRICS_HEADER = "X-Server-Hostname"
_POINT_ERRORS = re.compile("partial write|unable to parse|parsing failed|field type conflict")


class InfluxBodies:
    """Builds request bodies, and notices values that the server will lose without an error."""

    def __init__(self, options: Mapping[str, str]) -> None:
        self._format = PointFormat(options)
        self._duplicates = options.get("duplicates", "")
        self._recent: dict[int, int] = {}  # the hash of a value, by the hash of its series, time and field
        self._older: dict[int, int] = {}
        self._string_field = ""  # an example from the last body
        self._warning = ""
        self._warned_at = -inf

    @property
    def warning(self) -> str:
        """About recent values that the server has accepted, but has not stored as they are."""
        return self._warning if time.monotonic() < self._warned_at + WARNING_S else ""

    def body(self, topic: str, partition: int, records: Mapping[str, Record]) -> bytes:
        """`records` are keyed by the ids of `GroupTarget`. Raises Refused."""
        points = []
        for record_id, record in records.items():
            if point := self._format.point(record, topic):
                if self._duplicates == "keep":
                    point = point._replace(time_ns=point.time_ns + _nanoseconds(partition, record, record_id))
                points.append(point)
        if self._duplicates != "replace":
            for point in points:
                self._remember(point)
        strings = (name for point in points for name, value in point.fields.items() if value.startswith('"'))
        self._string_field = next(strings, "")
        return b"".join(map(InfluxPoint.line, points))

    def note_success(self, response: Response) -> None:
        """The server has accepted the last body."""
        if self._string_field and _VICTORIA_METRICS_HEADER in response.headers:
            self._warn(f"VictoriaMetrics stores strings as 0; add the field `{self._string_field}` to `omit` or `tags`")

    def _warn(self, warning: str) -> None:
        self._warning = warning
        self._warned_at = time.monotonic()

    def _remember(self, point: InfluxPoint) -> None:
        if len(self._recent) >= REMEMBERED_VALUES_MAX:
            self._older = self._recent
            self._recent = {}
        for name, value in point.fields.items():
            place, digest = hash((point.series, point.time_ns, name)), hash(value)
            if self._recent.get(place, self._older.get(place, digest)) != digest:
                self._warn(
                    f"points of {point.series[:SERIES_CHARS_SHOWN]} have the same time, so they replace each other; "
                    "add `tags` that tell them apart, or set `duplicates` to `keep` or `replace`"
                )
            self._recent[place] = digest


def blames_points(rejection: str) -> bool:
    """Whether the database itself has rejected points, so that even a long run of rejections is no outage."""
    return bool(_POINT_ERRORS.search(rejection))


def with_default_precision(resource: str) -> str:
    """The path and query for timestamps in nanoseconds. Versions disagree about the names of the other units."""
    path, _, query = resource.partition("?")
    pairs = [pair for pair in query.split("&") if pair and unquote(pair.partition("=")[0]) != "precision"]
    if path.endswith("/write_lp"):  # its default is a guess
        pairs.append("precision=nanosecond")
    return f"{path}?{'&'.join(pairs)}" if pairs else path


def _nanoseconds(partition: int, record: Record, record_id: str) -> int:
    """An id ends with the number of the result, since a transform may produce several at one offset."""
    result = int(record_id.rpartition("-")[2])
    return (record.offset + partition * _PARTITION_STRIDE + result * _RESULT_STRIDE) % NS_PER_MS
