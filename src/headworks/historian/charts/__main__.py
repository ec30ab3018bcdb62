"""Answers the console's requests (`foundation/process_pool.py`). Arguments: the home, the zone and a scratch directory.

A request is tagged with its kind, `chart`, `report` or `search`, and a response with its HTTP status. Both are JSON.

A request runs for one time slice. If it is unfinished, the response has `pending`, and repeating the request continues
it. A long scan therefore neither times out nor blocks other viewers, and stops when nobody waits for it.
"""

import gc
import re
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import msgspec

from headworks.client import Client
from headworks.errors import Error, NotFound, Refused, Unavailable
from headworks.foundation.process_pool import PoolConnection
from headworks.historian.charts.cache import ExtractCache
from headworks.historian.charts.downsampling import Downsampler
from headworks.historian.charts.extraction import Extract
from headworks.historian.charts.histories import Histories, Location
from headworks.historian.charts.request import ChartRequest
from headworks.historian.charts.topic_scan import TopicScanner
from headworks.historian.charts.trends import ATTEMPTS_MAX, Response, Trend, as_records
from headworks.history.archives import ParquetArchive, archive_stages
from headworks.history.series.points import Rules, Steps
from headworks.history.topic_chunks import offset_ranges
from headworks.model.signals.device_values import parse_zone
from headworks.model.specs import PlatformSpec
from headworks.operations.applied_spec import applied_spec
from headworks.operations.topics.connection import connected
lazy from headworks.historian.charts.archive_scan import ArchiveScanner  # `ParquetArchive` has checked the extra
lazy from headworks.historian.charts.report_jobs import ReportJobs
lazy from headworks.historian.search.jobs import SignalSearch

SLICE_S, ABANDONED_S = 1.0, 20.0
SCANS_MAX = 8
_POSITION = re.compile(r"(?<![\w.'\"])(partition|offset)\b")  # in a condition


class Charts:
    """The unfinished scans, each with the time of its last slice."""

    def __init__(self, home: Path, zone: str) -> None:
        self._client, self._zone = Client(home).at_once(), parse_zone(zone)
        self._histories = Histories(self._client)
        self._cache = ExtractCache()
        self._scans: dict[ChartRequest, tuple[Iterator[Response], float]] = {}

    def respond(self, line: bytes) -> Response:
        """Start or continue a scan."""
        try:
            request = msgspec.json.decode(line, type=ChartRequest)
        except (ValueError, RecursionError) as error:
            raise Refused(f"cannot draw the chart: {error}") from error
        started_at = time.monotonic()
        self._scans = {key: scan for key, scan in self._scans.items() if started_at - scan[1] < ABANDONED_S}
        steps = self._scans.pop(request)[0] if request in self._scans else self._scan(request)
        while "pending" in (response := next(steps)):
            if time.monotonic() - started_at > SLICE_S:
                if len(self._scans) >= SCANS_MAX:
                    raise Unavailable(f"cannot draw the chart: {SCANS_MAX} others are loading", hint="try again later")
                self._scans[request] = steps, time.monotonic()
                break
        return response

    def _scan(self, request: ChartRequest) -> Iterator[Response]:
        """Without a source, list the archives."""
        now_ms = round(time.time() * 1000)
        if not request.period(now_ms / 1000) or not request.visible:
            raise Refused("cannot draw the chart: the time range is empty", hint="choose a start before the end")
        needs_platform = request.width or request.history or not request.topic
        platform = applied_spec(self._client) if needs_platform else PlatformSpec("", {})
        if request.signals:
            yield from _responses(Trend(self._histories, request, now_ms).of_signals(platform))
            return
        if not (request.topic or request.archive):
            yield {"archives": sorted(archive_stages(platform))}
            return
        try:
            yield from self._chart(request, self._location(request, platform), now_ms)
        except (Error, OSError) as error:
            if not (request.topic and request.history):
                raise
            alone = Location.of(self._client, platform, request.topic, with_archive=False)
            for response in self._chart(request, alone, now_ms):  # a broken archive must not hide the current values
                yield response | {"warning": f"the chart shows only the topic, without its archive: {error}"}

    def _location(self, request: ChartRequest, platform: PlatformSpec) -> Location:
        if request.topic:
            location = Location.of(self._client, platform, request.topic, with_archive=request.history)
        elif request.archive in (stages := archive_stages(platform)):
            unit = stages[request.archive]
            assert unit.stage is not None
            per_node = Location.of(self._client, platform, unit.stage.source, with_archive=False).per_node
            location = Location("", ParquetArchive(self._client.home, platform, unit), per_node)
        else:
            raise NotFound(f"cannot find a stage {request.archive[:200]} with a Parquet target on this node")
        if location.archive and (request.partition is not None or _POSITION.search(request.selection.where)):
            raise Refused("cannot filter an archive by partition or offset", hint="choose a key or a field")
        return location

    def _chart(self, request: ChartRequest, location: Location, now_ms: int) -> Iterator[Response]:
        if request.width and request.selects_signals and request.selection.fields:
            yield from _responses(Trend(self._histories, request, now_ms).of_selection(location))
            return
        for response in self._draw(request, request.period(now_ms / 1000), location):
            yield as_records(response, request, now_ms) if request.width and "series" in response else response

    def _draw(self, request: ChartRequest, period: range, location: Location) -> Iterator[Response]:
        """A scan may be abandoned, so it holds no lock on the archive, and starts again if a file vanishes."""
        collection = self._histories.collection(request.topic if request.selection.fields else "")
        archive, rules = location.archive, Rules(location.per_node, collection.null_marking_keys)
        for attempt in range(1, ATTEMPTS_MAX + 1):
            downsampler, warnings = Downsampler(request.visible), [archive.warning] if archive else []
            try:
                for extract in self._extracts(request, period, archive, warnings, rules):
                    downsampler.add(extract)
                    yield {"pending": downsampler.count}
                break
            except FileNotFoundError:
                if attempt == ATTEMPTS_MAX:
                    raise
        yield downsampler.result() | {"warning": "; ".join(filter(None, warnings))}

    def _extracts(
        self,
        request: ChartRequest,
        period: range,
        archive: ParquetArchive | None,
        warnings: list[str],
        rules: Rules,
    ) -> Iterator[Extract]:
        """The series of the topic, the archive or both, in parts. Adds the archive's gaps to `warnings`."""
        settings = request.selection, self._zone, self._histories.secrets.redactor(), self._cache, rules
        if archive is None:
            with connected(self._client) as (cluster, _):
                ranges = offset_ranges(cluster, request.topic, period.start, only=request.partition)
                yield from TopicScanner(*settings).scan(cluster, ranges, period)
            return
        if not request.topic:
            with archive.snapshot(period) as snapshot:
                archived = ArchiveScanner(*settings).scan(snapshot, period)
            yield from archived
            return
        with connected(self._client) as (cluster, _):
            with archive.history(period, cluster, request.topic) as snapshot:
                archived = ArchiveScanner(*settings).scan(snapshot, period)
            yield from (Extract({}) for _ in snapshot.fill_index())
            # The topic goes first, before retention deletes its records.
            yield from TopicScanner(*settings).scan_unarchived(cluster, request.topic, snapshot)
            warnings.append(snapshot.warning)
        yield from archived


def _responses(steps: Steps[Response]) -> Iterator[Response]:
    """The progress of a trend, and then its result."""
    with closing(steps):
        try:
            while True:
                next(steps)
                yield {"pending": 0}
        except StopIteration as stop:
            response = stop.value
    yield response


def _responder(kind: str, home: Path, zone: str, scratch: Path) -> Callable[[bytes], Response]:
    if kind == "report":
        return ReportJobs(home, scratch).respond
    if kind == "search":
        return SignalSearch(home).respond
    return Charts(home, zone).respond


def main(home: Path, zone: str, scratch: Path) -> None:
    """The code for each kind is imported at its first request."""
    gc.set_threshold(500_000)  # records have no cycles, and scanning them is expensive
    connection = PoolConnection()
    responders = dict[str, Callable[[bytes], Response]]()
    for kind, request in connection.requests():
        try:
            if kind not in responders:
                responders[kind] = _responder(kind, home, zone, scratch)
            status, response = 200, responders[kind](request)
        except (Error, OSError) as cause:
            error = cause if isinstance(cause, Error) else Unavailable(f"cannot load the {kind}: {cause}")
            status, response = error.http_status, error.to_dict()
        connection.send(str(status), msgspec.json.encode(response))


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3]))
