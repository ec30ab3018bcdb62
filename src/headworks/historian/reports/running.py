"""Computes a report from the history of its topic on this node.

The steps are generators that yield their progress, so that the console's chart process can interleave requests. They
hold no lock on the archive, and start again if a file is merged meanwhile.
"""

import tempfile
import time
from bisect import bisect_right
from collections.abc import Callable, Generator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import duckdb
import pyarrow as pa

from headworks.client import Client
from headworks.errors import Error, Refused, Unavailable
from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.historian.collecting_sources import collecting_sources
from headworks.historian.queries.cache import QueryCache
from headworks.historian.queries.conversion import TopicConversion, code_versions
from headworks.historian.reports.ranges import ReportRequest, calendar_of, period_starts, requested_span, with_period
from headworks.history.archives import archive_of_topic
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.journal import Journal
from headworks.history.reports.computing import Result, compute
from headworks.history.reports.periods import Calendar
from headworks.history.reports.readings import StoredDays
from headworks.history.reports.scanning import CONTEXT_MS
from headworks.history.reports.tallies import Expiry, History
from headworks.history.topic_chunks import offset_ranges
from headworks.history.topic_coverage import TopicCoverage
from headworks.model.history.reports import ReportSpec
from headworks.model.specs import PlatformSpec
from headworks.nodes import topic_location
from headworks.operations.applied_spec import applied_spec, report_named
from headworks.operations.topics.as_read import TopicReader
from headworks.operations.topics.connection import connected
from headworks.signals.collection_topics import TopicGraph
from headworks.signals.labels import topic_labels

ATTEMPTS_MAX = 5
TIME_S_MAX = 1200
_LONGEST_PERIOD_MS = 367 * DAY_MS
_DOUBTS = ("replayed", "recreated")  # gaps of these causes have no known start, and may lack nothing
type Steps[T] = Generator[str, None, T]


class ComputedReport(NamedTuple):
    """`span` has the milliseconds of its periods."""

    spec: ReportSpec
    calendar: Calendar
    span: range
    result: Result


def finished[T](steps: Steps[T], progress: Callable[[str], object] = lambda _: None) -> T:
    """Run all steps, and return their result."""
    while True:
        try:
            progress(next(steps))
        except StopIteration as stop:
            result: T = stop.value
            return result


def run_request(
    client: Client, request: ReportRequest, reference: float | None = None, *, with_overviews: bool = False
) -> Steps[ComputedReport]:
    """Relative times count from `reference`, or else from now. A workbook and a mail need the overviews."""
    platform = applied_spec(client)
    report = report_named(platform, request.name)
    calendar = calendar_of(platform, report)
    report = with_period(report, request.per, calendar)
    span = requested_span(request, report, calendar, reference or time.time())
    is_default = request.start is None and request.last is None
    return (yield from run_report(client, platform, report, span, with_overviews=with_overviews, trims=is_default))


def run_report(
    client: Client,
    platform: PlatformSpec,
    report: ReportSpec,
    span: range,
    *,
    with_overviews: bool = False,
    trims: bool = False,
) -> Steps[ComputedReport]:
    """A span that starts at or before 0 begins with the history. `trims` omits the periods before a new history."""
    failure, deadline = f"cannot compute the report {report.name}", time.monotonic() + TIME_S_MAX
    for _ in range(ATTEMPTS_MAX):
        try:
            with (
                tempfile.TemporaryDirectory(prefix="hw-report-") as scratch,
                closing(QueryCache(client.home)) as cache,
                closing(
                    steps := _Attempt(client, platform, report, cache, Path(scratch)).run(span, with_overviews, trims)
                ),
            ):
                while time.monotonic() < deadline:
                    yield next(steps)
            hint = "finished days are cached, so try again; or choose a shorter range"
            raise Error(f"{failure}: it takes more than {TIME_S_MAX // 60} minutes", hint=hint)
        except StopIteration as stop:
            computed: ComputedReport = stop.value
            return computed
        except FileNotFoundError:
            continue
        except Refused as error:
            if error.message.startswith("cannot "):
                raise
            raise Refused(f"{failure}: {error.message}", hint=error.hint) from error
        except (OSError, duckdb.Error, pa.ArrowException) as error:
            raise Unavailable(f"{failure}: {str(error).splitlines()[0]}") from error
    raise Unavailable(f"{failure}: the files of its archive keep changing", hint="try again")


class _Attempt:
    """Raises FileNotFoundError if a file vanishes."""

    def __init__(
        self, client: Client, platform: PlatformSpec, report: ReportSpec, cache: QueryCache, scratch: Path
    ) -> None:
        self._client, self._platform, self._report = client, platform, report
        self._cache, self._scratch = cache, scratch
        self._calendar = calendar_of(platform, report)
        self._gaps, self._expiry = list[range](), Expiry()
        self._journal = Journal()
        self._warnings = list[str]()

    def run(self, span: range, with_overviews: bool, trims: bool) -> Steps[ComputedReport]:
        report, platform, now_ms = self._report, self._platform, round(time.time() * 1000)
        if not (span := range(max(0, span.start), min(span.stop, now_ms))):
            raise Refused("its range is in the future")
        margin_ms = _LONGEST_PERIOD_MS + CONTEXT_MS
        is_compared = report.lags or (with_overviews and report.compare != "none")
        earlier_ms = len(span) + 2 * _LONGEST_PERIOD_MS if is_compared else 0  # the range grows at both ends
        first_day, end_day = max(0, span.start - earlier_ms - margin_ms) // DAY_MS, (span.stop + margin_ms) // DAY_MS
        days = yield from self._open(range(first_day * DAY_MS, end_day * DAY_MS), span)
        if span.start:
            starts = period_starts(report.per, span, self._calendar)
            has_lost_rows = bool(self._gaps) or self._expiry.before_ms > span.start
            if trims and not has_lost_rows and (oldest_ms := days.first_ms(span)):
                starts = starts[max(0, bisect_right(starts, oldest_ms) - 1) :]
        else:
            times_ms = (day * DAY_MS for day in days.numbers)
            first_ms = next((at for at in times_ms if CLOCK_UNSET_BEFORE * 1000 <= at < span.stop), span.stop - 1)
            starts = self._calendar.starts(report.per, range(first_ms, span.stop))
        labels = topic_labels(platform.units.values(), platform.topics.values(), report.topic)
        version = code_versions(), duckdb.__version__
        sources = self._journal.sources(collecting_sources(self._client, report.topic), report.topic)
        graph = TopicGraph(platform.units.values(), shares_topics=topic_location.read(self._client.home).role != "own")
        history = History(days, self._gaps, labels, version, sources, self._expiry, graph.windows(report.topic))
        result = yield from compute(
            report,
            self._calendar,
            starts,
            history,
            now_ms=now_ms,
            scratch=self._scratch,
            with_overviews=with_overviews,
            declared_per=report_named(platform, report.name).per,
        )
        result.warnings[:0] = self._warnings
        return ComputedReport(report, self._calendar, range(starts[0], starts[-1]), result)

    def _open(self, context: range, span: range) -> Steps[StoredDays]:
        """Convert the records that the archive lacks, and note the gaps."""
        client, topic = self._client, self._report.topic
        archive = archive_of_topic(client.home, self._platform, topic)
        with connected(client) as (cluster, topics_info):
            recent = TopicConversion(topic, TopicReader(client, topic, topics_info), self._scratch, self._cache)
            if archive is None:
                snapshot, gaps = None, []
                recent.continue_from(pa.schema([]))
                parts = recent.add_parts(cluster, [(offset_ranges(cluster, topic, context.start), context, None)])
                yield from ("reading the topic" for _ in parts)
                complete_ms = TopicCoverage(cluster, topic).complete_from_ms
            else:
                with archive.history(context, cluster, topic) as snapshot:
                    recent.continue_from(snapshot.head.schema)
                yield from ("indexing the archive" for _ in snapshot.fill_index())
                yield from (
                    "reading the topic" for _ in recent.add_parts(cluster, snapshot.topic_parts(cluster, topic))
                )
                gaps, complete_ms = snapshot.gaps(context), snapshot.complete_from_ms()
                self._journal = snapshot.journal
                self._warnings += filter(None, [archive.warning])
        self._gaps = [range(gap.start_ms, gap.end_ms) for gap in gaps if gap.cause not in _DOUBTS]
        self._expiry = Expiry(complete_ms, snapshot.last_states() if snapshot else None)
        for gap in (gap for gap in gaps if gap.overlaps(span)):
            self._warnings.append(f"the history of {topic} has a gap {gap.describe(self._calendar.zone)}")
        if 0 < span.start < complete_ms:
            remedy = "" if archive else "; an archive would keep them"
            expired = f"{self._calendar.local(complete_ms):%Y-%m-%d %H:%M}"
            self._warnings.append(f"the readings of {topic} before {expired} have expired{remedy}")
        return StoredDays(snapshot, recent.paths, context)
