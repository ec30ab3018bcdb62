"""The program behind `hw stage repair`: finds the reported spans of a release, and delivers their records again.

Like `stage/replay.py`, it runs with the stage's user, directory and environment, reads a `Repair` from stdin, and
prints its `Findings`. The stage's positions do not move, so later records are not repeated.
"""

import hashlib
import os
import sys
import tempfile
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.connector_api.registry import ARCHIVE_KINDS, SOURCES, TARGETS, is_idempotent_target, parse_address
from headworks.errors import Denied, Error, Refused
from headworks.model.releases.record_spans import ReleaseJournal, ReleaseSpan, parse_journal, period_of
from headworks.model.specs import TopicSpec
from headworks.model.stage.home import StageHome
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import STAGE_VARIABLE, StageSpec
from headworks.native.clocks import reload_time_zone
from headworks.records.sql.statements import state_references
from headworks.stage.assemble import client_of, routes_of, source_of, target_of
from headworks.stage.interface import Expiring, RolledBack
from headworks.stage.offline.runner import OfflineStage, Output, Runner
from headworks.stage.positions.claimed_target import ClaimedTarget
from headworks.stage.recompute.messages import StepRequest
from headworks.stage.recompute.range_target import range_target_of
from headworks.stage.recompute.ranges import NEVER_MS, TimeRange, keeps_time
from headworks.stage.recompute.spool import Spool
from headworks.stage.recompute.topic_snapshot import TopicSnapshot
from headworks.stage.releases.journal_store import JournalStore
from headworks.stage.route import Route
from headworks.stage.windowing.windows import split_mark
from headworks.streams.log.record_batch import Record

READ_S = 1.0


class Repair(msgspec.Struct, frozen=True):
    """`resend` lists the targets that get the records again, and `recomputed` those that are already correct.

    `memory` is the stage's memory in the home.
    """

    spec: StageSpec
    home: StageHome
    release: int
    topics: dict[str, TopicSpec] = {}
    memory: dict[str, str] = {}
    resend: tuple[str, ...] = ()
    recomputed: tuple[str, ...] = ()
    overwrites: bool = False  # downstream rows are overwritten by key, so the later records must follow again
    is_dry_run: bool = True


class Finding(msgspec.Struct, frozen=True):
    """The reported spans for one target. `present` results were not sent, because the target has them."""

    target: str
    period_ms: tuple[int, int]
    sources: list[str]
    has_output: bool
    is_repaired: bool
    sent: int = 0
    present: int = 0
    rejected: int = 0
    lost: int = 0  # input records that cannot be processed again
    replaced: int | None = None  # the old rows, if the results take their place


class Findings(msgspec.Struct, frozen=True):
    """The targets that were examined, and the error that prevented the others.

    `memory` has the changed journals, which the caller stores in the home.
    """

    findings: list[Finding]
    error: dict[str, Any] | None = None
    memory: dict[str, str] = {}


def repair(request: Repair) -> Findings:
    """Examine each target, and resend to the chosen ones."""
    findings, journals = list[Finding](), dict[str, str]()
    try:
        for route in routes_of(replace(request.spec, instances=1, start="oldest"), 1, threading.Event()):
            if finding := _repair_target(route, request, journals):
                findings.append(finding)
    except Error as error:
        return Findings(findings, error.to_dict(), journals)
    return Findings(findings, memory=journals)


def _repair_target(route: Route, request: Repair, journals: dict[str, str]) -> Finding | None:
    with closing(ClaimedTarget(route, target_of, lambda: request.home)) as target:
        store = JournalStore(route, target.peek_key(route.source.name))
        journal = parse_journal(request.memory.get(store.memory_key, "")) if store.is_in_home else store.load()
        known = [span for span in journal.spans if span.release == request.release]
        reported = [span for span in known if span.state == "reported"]
        if not (spans := reported or [span for span in known if span.state == "repaired"]):
            return None
        sources, has_output = sorted({span.source for span in spans}), any(span.has_output for span in spans)
        finding = Finding(route.target.shown, period_of(spans), sources, has_output, is_repaired=not reported)
        if not reported or finding.target not in (*request.resend, *request.recomputed):
            return finding
        if finding.target in request.resend:
            if route.target.kind in ARCHIVE_KINDS:
                raise Refused(f"cannot repair {finding.target}: only a recompute can correct an archive")
            finding = _Resend(route, target, spans, request).run(finding)
    if request.is_dry_run:
        return finding
    if store.is_in_home:
        journal = replace(_with_repaired(journal, reported), revision=journal.revision + 1)
    else:
        journal = store.update(lambda stored: _with_repaired(stored, reported))
    journals[store.memory_key] = journal.text
    return finding


def _with_repaired(journal: ReleaseJournal, repaired: Sequence[ReleaseSpan]) -> ReleaseJournal:
    spans = (replace(span, state="repaired") if span in repaired else span for span in journal.spans)
    return replace(journal, spans=tuple(spans))


class _Resend:
    """Computes all results first, so that a failing query or program changes nothing."""

    def __init__(self, route: Route, target: ClaimedTarget, spans: Sequence[ReleaseSpan], request: Repair) -> None:
        self._route, self._target, self._request = route, target, request
        self._spans = [span for span in spans if span.source == route.source.name or route.spec.raw]
        self._overwrites = request.overwrites or is_idempotent_target(route.target)
        self._held = dict(target.peek(route.source.name))
        self._results = Counter[bytes]()  # by fingerprint
        self._partition, self._offset = 0, -1  # of the input that is being processed
        self._is_warming = False
        self._rejected = self._lost = 0
        self._period = _replaceable_period(route, self._spans)

    def run(self, finding: Finding) -> Finding:
        """Returns the finding with its counts."""
        with tempfile.TemporaryFile() as file:
            spool = Spool(file.fileno())
            self._compute(spool)
            finding = replace(finding, lost=self._lost)
            if self._period is not None:
                return self._replace(finding, spool, self._period)
            present = self._present()
            finding = replace(finding, sent=self._results.total() - present.total(), present=present.total())
            if self._request.is_dry_run:
                return replace(finding, rejected=self._rejected)
            failed = self._rejected
            self._open()
            for partition in sorted({span.partition for span in self._spans}):
                for records in spool.read(str(partition)):
                    self._write([record for record in records if not self._take(present, record)], partition)
        return replace(finding, sent=finding.sent - (self._rejected - failed), rejected=self._rejected)

    # --- input

    def _compute(self, spool: Spool) -> None:
        route = self._route
        needs_offsets = not TARGETS[route.target.kind].transactional  # from which it derives the IDs of messages

        def emit(output: Output) -> None:
            if not self._is_warming:
                records = [item._replace(offset=self._offset) for item in output.records]
                self._results.update(map(self._fingerprint, records) if route.target.in_kafka else [b""] * len(records))
                self._rejected += len(output.rejected)
                spool.add((str(self._partition),), records)

        targets = tuple(text for text in route.spec.targets if parse_address(text) == route.target)
        stage = OfflineStage(route.stage_name, replace(route.spec, targets=targets), dict(os.environ))
        with closing(Runner([stage], emit, topics=self._request.topics, home=route.home, clients=client_of)) as runner:

            def feed(records: list[Record]) -> None:
                for chunk in [[record] for record in records] if needs_offsets else filter(None, [records]):
                    self._offset = chunk[0].offset
                    runner.feed(stage.name, chunk, self._partition)

            for span in self._spans[:1] if self._period else self._spans:
                self._partition = span.partition
                self._read(span, feed)
            runner.finish()
        spool.flush()

    def _read(self, span: ReleaseSpan, feed: Callable[[list[Record]], None]) -> None:
        route = self._route
        end = (self._held.get(span.partition) if self._overwrites else None) or span.end or span.start
        if self._period is not None:  # records outside the span may have timestamps within it
            for records in _rows(route, None, self._held[span.partition]):
                feed(self._period.select(records))
            self._lost = sum(_records_outside(route, each, self._period) for each in self._spans)
            return
        if not (route.source.in_kafka or route.spec.raw):
            for records in _rows(route, span.start, end, self._count_lost):
                feed(records)
            return
        address = parse_address(route.spec.raw) if route.spec.raw else route.source
        with route.client(address) as client:
            topic = TopicSnapshot(client, address.name)
            if state_references(route.spec.sql, route.spec.lookups).names:
                self._is_warming = True
                for records in topic.between(span.partition, 0, span.start.offset, route.source_group):
                    feed(records)
                self._is_warming = False
            if SOURCES[route.source.kind].replayable:
                self._count_lost(min(topic.starts.get(span.partition, 0), (span.end or end).offset) - span.start.offset)
            for records in _records(route, topic, span, end):
                feed(records)

    def _count_lost(self, count: int) -> None:
        self._lost += max(0, count)

    # --- output

    def _replace(self, finding: Finding, spool: Spool, period: TimeRange) -> Finding:
        table = range_target_of(self._route)
        if self._request.is_dry_run:
            return replace(
                finding, sent=self._results.total(), rejected=self._rejected, replaced=table.count(period).total
            )
        done = table.replace(StepRequest("replace", period, force=True), spool.read("0"), lambda: None)
        return replace(
            finding, sent=done.rows_after, rejected=self._rejected + done.rejected, replaced=done.rows_before
        )

    def _fingerprint(self, record: Record) -> bytes:
        """A row of a table may get another timestamp each time that it is read."""
        has_fixed_time = self._route.source.in_kafka or self._route.spec.raw
        content = (record.key, record.value, record.timestamp_ms if has_fixed_time else 0)
        return hashlib.blake2b(msgspec.msgpack.encode(content), digest_size=12).digest()

    def _present(self) -> Counter[bytes]:
        """The results that the rejected release or an interrupted repair has written to a topic."""
        route, present = self._route, Counter[bytes]()
        if self._overwrites or not (route.target.in_kafka and self._spans):
            return present
        with suppress(Denied), route.client(route.target) as client:  # an edge node may only write
            topic = TopicSnapshot(client, route.target.name)
            starts = topic.offsets_at(period_of(self._spans)[0]) if route.spec.raw else self._spans[0].target_offsets
            for number, end in topic.ends.items():
                for records in topic.between(number, starts.get(number, 0), end):
                    present.update(mark for mark in map(self._fingerprint, records) if mark in self._results)
        return present & self._results

    def _take(self, present: Counter[bytes], record: Record) -> bool:
        if not present or not present[mark := self._fingerprint(record)]:
            return False
        present[mark] -= 1
        return True

    def _open(self) -> None:
        self._target.close()
        partitions = {*self._held, *(span.partition for span in self._spans)}
        self._held = dict(self._target.open(self._route.source.name, sorted(partitions)))

    def _write(self, records: Sequence[Record], partition: int) -> None:
        """Bisect around the results that the live stage would dead-letter."""
        if not records:
            return
        try:
            self._target.write(records, {partition: self._held[partition]})
        except Refused as error:
            if not isinstance(error, RolledBack):
                self._open()
            if middle := len(records) // 2:
                self._write(records[:middle], partition)
                self._write(records[middle:], partition)
            else:
                self._rejected += 1


def _records(route: Route, topic: TopicSnapshot, span: ReleaseSpan, end: Position) -> Iterator[list[Record]]:
    """The input of a span. Closed windows may have records that follow the position."""
    if not SOURCES[route.source.kind].replayable:
        period = TimeRange(*period_of([span]))
        for number, offset in topic.offsets_at(period.start_ms).items():
            yield from map(period.select, topic.read(number, offset))
        return
    before, after = split_mark(span.start)[1], split_mark(end)[1]
    closed = TimeRange(before.closed_ms if before else 0, after.closed_ms if after else NEVER_MS)
    last = max(end.offset, after.seen if after else 0)
    yield from map(closed.select, topic.between(span.partition, span.start.offset, last, route.source_group))


def _rows(
    route: Route, start: Position | None, end: Position, on_loss: Callable[[int], None] = lambda _: None
) -> Iterator[list[Record]]:
    """The records of a source that is not a topic, and so has one partition. Without `start`, from the oldest on.

    `on_loss` gets the number of those that the source no longer has.
    """
    count = 0
    with closing(source_of(route)) as source:
        source.open()
        places = source.resume({0: start} if start else {})
        while places[0].offset < end.offset and any(source.behind(places).values()):
            for batch in source.read(places, READ_S):
                pairs = zip(batch.records, batch.positions, strict=True)
                records = [record for record, following in pairs if following.offset <= end.offset]
                count += len(records)
                yield records
                places = {0: batch.following}
        if source.lost and start:
            on_loss(end.offset - start.offset - count)


def _records_outside(route: Route, span: ReleaseSpan, period: TimeRange) -> int:
    """The number of a span's records that replacing this period does not repair."""
    end = span.end or span.start
    inside = sum(len(period.select(records)) for records in _rows(route, span.start, end))
    return end.offset - span.start.offset - inside


def _replaceable_period(route: Route, spans: Sequence[ReleaseSpan]) -> TimeRange | None:
    """The times of the spans' records, if a table can get them replaced from a log that is not a topic.

    Unless the log has its very first record, the period begins after the time of its oldest one: rows of that time may
    stem from records that are gone. With records at 10, 11, 12 and 13 s and the first trimmed, it covers the last two.
    """
    spec = route.spec
    if route.source.in_kafka or spec.window_s or not (keeps_time(spec) and TARGETS[route.target.kind].recompute):
        return None
    if not SOURCES[route.source.kind].replayable:
        return None
    with closing(source_of(route)) as source:
        if not isinstance(source, Expiring):  # the rows of a table can change
            return None
        oldest = source.resume({})[0]
    chunks = (records for span in spans for records in _rows(route, span.start, span.end or span.start) if records)
    bounds = [edge(record.timestamp_ms for record in records) for records in chunks for edge in (min, max)]
    first = next(filter(None, _rows(route, None, Position(oldest.offset + 1))), [])
    if not (bounds and first):
        return None
    start_ms = max(min(bounds), first[0].timestamp_ms + 1) if oldest.offset else min(bounds)
    if start_ms > max(bounds):
        return None
    with suppress(Refused):  # the table has other writers
        if not range_target_of(route).open():
            return TimeRange(start_ms, max(bounds) + 1)
    return None


def main() -> None:
    """The output of plugins goes to stderr."""
    os.environ.pop(STAGE_VARIABLE, None)  # programs and plugins do not get its credentials
    reload_time_zone()
    with os.fdopen(os.dup(1), "wb") as stdout:
        os.dup2(2, 1)
        stdout.write(msgspec.json.encode(repair(msgspec.json.decode(sys.stdin.buffer.read(), type=Repair))))


if __name__ == "__main__":
    main()
