"""Keeps the release journal of one delivery, and acts on the spans of rejected releases.

Every step can be repeated after a crash: spans are closed before the position moves back, and settled only after the
position or the incident is durable. Read next: `review.py`.
"""

import logging
import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import cast

import msgspec
from msgspec.structs import replace

from headworks.connector_api.claims import digest
from headworks.connector_api.registry import SOURCES, is_idempotent_target
from headworks.errors import Conflict, Denied, Error, NotFound, Refused, Unavailable
from headworks.foundation.addresses import strip_credentials
from headworks.model.releases.record_spans import (
    VERDICTS_PATH,
    ReleaseJournal,
    ReleaseSpan,
    SpanState,
    Verdicts,
)
from headworks.model.stage.positions import Position
from headworks.records.sql.statements import state_references
from headworks.stage import incidents
from headworks.stage.kafka.topic_target import TopicTarget
from headworks.stage.kafka.topics import RENEW_S
from headworks.stage.positions.claimed_target import ClaimedTarget
from headworks.stage.recompute.topic_snapshot import TopicSnapshot
from headworks.stage.releases.incident_text import incident_text
from headworks.stage.releases.journal_store import JournalStore
from headworks.stage.releases.review import Reviewer, is_same_history, review
from headworks.stage.route import Route
from headworks.unit.calls import Endpoint, call, variable

TIMEOUT_S = 5.0
POLL_S = 2.0  # for the verdict on another release
PRODUCERS_MAX = 8  # per span
MARGIN_MS = 60_000  # a live source may have received a record this long before its span began
OUTLIVED_MS = 600_000  # no rejected release has read a record that is so much newer than its rollback
log = logging.getLogger("headworks")


def fetch_verdicts() -> Verdicts | None:
    """None without a platform, or if the stage was removed. Raises Unavailable."""
    endpoint = Endpoint(patience_s=TIMEOUT_S)
    if not (endpoint.path and endpoint.token):
        return None
    try:
        return msgspec.json.decode(call(endpoint, "GET", VERDICTS_PATH), type=Verdicts)
    except NotFound:
        return None


def transform_digest(route: Route, code: str) -> str:
    """A digest of everything that determines a route's results. `code` counts if files may do so too."""
    spec = route.spec
    uses_files = spec.program or spec.plugin or len(spec.lookups) > len(spec.lookup_topics)
    settings = (spec.sql, spec.fields, spec.tags, spec.window_s, spec.late_s, spec.state, spec.lookup_topics)
    ends = (strip_credentials(spec.source), route.target.options)
    text = msgspec.json.encode((settings, ends), order="sorted").decode()
    return digest(text, code if uses_files else "")


class ReleaseTracker:
    """`ReleaseHooks` for a stage of a deployed app."""

    def __init__(self, route: Route, target: ClaimedTarget) -> None:
        self._route, self._target = route, target
        self._store: JournalStore | None = None  # while this process has spans
        self._journal = ReleaseJournal()
        self._verdicts: Verdicts | None = None
        self._source = ""
        self._partitions = set[int]()
        self._has_output = self._has_dead_letters = False
        self._polled_at = self._renewed_at = time.monotonic()

    # --- opening

    def opened(self, source: str, positions: Mapping[int, Position]) -> None:
        """See `ReleaseHooks`. A stage without permission to store the journal works without it."""
        self._store, self._source, self._partitions = None, source, set(positions)
        store = JournalStore(self._route, self._target.key)
        try:
            self._verdicts = self._current_verdicts(store)
            if self._verdicts is None or not positions:
                return
            self._journal = store.update(lambda journal: self._continued(journal, positions))
        except (Denied, Refused) as error:
            log.warning("cannot keep a rollback point for %s: %s", self._route.target.shown, error.message)
            return
        self._store = store
        own = [span for span in self._journal.spans if self._is_own(span)]
        self._has_output = all(span.first_output is not None for span in own)
        self._has_dead_letters = all(span.has_dead_letters for span in own)

    def _current_verdicts(self, store: JournalStore) -> Verdicts | None:
        """A stage that only continues its own span does not depend on the system process."""
        try:
            return fetch_verdicts()
        except Unavailable:
            spans = [span for span in store.load().spans if self._route.chain.has(span.partition)]
            if not spans or spans[-1].name != variable("HEADWORKS_VERSION"):
                raise
            others = {span.release for span in spans if span.state == "trial"} - {spans[-1].release}
            if others and not spans[-1].has_output:  # they may yet be redone
                raise
            code = self._verdicts.code if self._verdicts else ""
            return Verdicts(spans[-1].release, spans[-1].name, code, is_partial=True, node=spans[-1].node)

    def _is_own(self, span: ReleaseSpan) -> bool:
        assert self._verdicts is not None
        is_here = span.source == self._source and span.partition in self._partitions
        return is_here and span.release == self._verdicts.release and span.ended_ms == 0

    def _continued(self, journal: ReleaseJournal, positions: Mapping[int, Position]) -> ReleaseJournal:
        """End the spans of other releases and sources, and begin this one's unless it is open."""
        assert self._verdicts is not None
        route, now_ms = self._route, int(time.time() * 1000)
        producers = cast(TopicTarget, self._target).producer_ids if route.target.in_kafka else ()
        spans, missing = list[ReleaseSpan](), dict(positions)
        for span in journal.spans:
            changed = span
            if self._is_own(span):
                del missing[span.partition]
                known = tuple(dict.fromkeys((*span.producers, *producers)))
                changed = replace(span.continued_on(self._verdicts.node), producers=known[-PRODUCERS_MAX:])
            elif route.chain.has(span.partition):
                end = span.end or (positions.get(span.partition) if span.source == self._source else None)
                changed = replace(span, end=end, ended_ms=span.ended_ms or now_ms)
            spans.append(changed)
        if missing:
            offsets = cast(TopicTarget, self._target).end_offsets() if route.target.in_kafka else {}
            release = (self._verdicts.release, self._verdicts.name, transform_digest(route, self._verdicts.code))
            for number, start in missing.items():
                begun = ReleaseSpan(*release, self._source, number, start, now_ms, node=self._verdicts.node)
                awaits_test = self._verdicts.awaits_test
                spans.append(replace(begun, target_offsets=offsets, producers=producers, awaits_test=awaits_test))
        node = os.environ.get("HEADWORKS_TOPICS_NODE", "") if route.target.is_shared else ""
        identity = (variable("HEADWORKS_APP"), route.stage_name, route.target.shown, node)
        return ReleaseJournal(*identity, journal.revision, tuple(spans))

    # --- the spans of other releases

    def settle(self, rewind: Callable[[Mapping[int, Position]], None] | None) -> None:
        """See `ReleaseHooks`."""
        if self._store is None or self._verdicts is None:
            return
        spans = [span for span in self._journal.spans if self._route.chain.has(span.partition)]
        kept, rejected, first = review(spans, self._verdicts, self._reviewer(can_rewind=rewind is not None))
        if not (kept or rejected):
            return
        periods = self._periods(rejected)
        point = self._checked_point(first or {}, periods)
        settled = {_identity(span): replace(span, state="kept") for span in kept}
        for release in dict.fromkeys(span.release for span in rejected):
            group = [replace(span, period_ms=periods[_identity(span)]) for span in rejected if span.release == release]
            state = self._report(group, is_redone=bool(point))
            settled |= {_identity(span): replace(span, state=state) for span in group}
        if point and rewind is not None:
            rewind(point)

        def change(span: ReleaseSpan) -> ReleaseSpan:
            if self._is_own(span) and span.partition in point:
                return replace(span, start=point[span.partition])
            return settled.get(_identity(span), span) if span.state == "trial" else span

        self._change_spans(change)

    def _reviewer(self, *, can_rewind: bool) -> Reviewer:
        """Moving back would discard the state of a query. A captured change that was acknowledged is gone."""
        assert self._verdicts is not None
        route, spec = self._route, self._route.spec
        is_replayable = SOURCES[route.source.kind].replayable and not spec.is_capture
        can_rewind = can_rewind and is_replayable and not state_references(spec.sql, spec.lookups).names
        transform = transform_digest(route, self._verdicts.code)
        return Reviewer(transform, self._source, can_rewind, is_idempotent_target(route.target), spec.wiring.values())

    def _checked_point(
        self, first: Mapping[int, ReleaseSpan], periods: Mapping[object, tuple[int, int]]
    ) -> dict[int, Position]:
        """A stored span may hide later output, from a Headworks version that ran the stage without the journal."""
        assert self._verdicts is not None
        written = self._target.written
        for number, span in first.items():
            rejection = self._verdicts.rejected.get(span.release)
            ended_at = rejection.ended_at if rejection is not None else None
            if ended_at is not None and periods[_identity(span)][1] > ended_at * 1000 + OUTLIVED_MS:
                return {}
            if number not in written:
                return {}
            if self._route.source.in_kafka and not is_same_history(span.start, written[number]):
                return {}
        return {number: span.start for number, span in first.items() if span.start.offset <= written[number].offset}

    def _periods(self, spans: Sequence[ReleaseSpan]) -> dict[object, tuple[int, int]]:
        """The timestamps of each span's records if a topic still has them, and otherwise the time for which it ran."""
        periods: dict[object, tuple[int, int]] = {}
        for span in spans:
            margin_ms = 0 if SOURCES[self._route.source.kind].replayable else MARGIN_MS
            periods[_identity(span)] = self._record_times(span) or (span.began_ms - margin_ms, span.ended_ms + 1)
        return periods

    def _record_times(self, span: ReleaseSpan) -> tuple[int, int] | None:
        route, bounds = self._route, list[int]()
        if not route.source.in_kafka or span.end is None:
            return None
        with route.client(route.source) as client:
            if span.source not in client.topics():
                return None
            topic = TopicSnapshot(client, span.source)
            for records in topic.between(span.partition, span.start.offset, span.end.offset, route.source_group):
                if bounds := [*bounds, *(record.timestamp_ms for record in records)]:
                    bounds = [min(bounds), max(bounds)]
        return (bounds[0], bounds[1] + 1) if bounds else None

    def _report(self, spans: Sequence[ReleaseSpan], *, is_redone: bool) -> SpanState:
        """Log or report the spans of one release, and return their state."""
        route, first = self._route, spans[0]
        assert self._verdicts is not None
        is_replaced = first.release < self._verdicts.release and first.awaits_test
        text = incident_text(route, variable("HEADWORKS_APP"), spans, is_redone=is_redone, is_replaced=is_replaced)
        if is_redone and not any(span.has_output or span.has_dead_letters for span in spans):
            log.info("%s", text)
            return "redone"
        key = f"release:{first.release}:{digest(route.target_group)}:{first.partition}:{first.began_ms}"
        incidents.report_durably(text, key)
        return "redone" if is_redone and not any(span.has_output for span in spans) else "reported"

    # --- running

    def before_output(self) -> None:
        """See `ReleaseHooks`."""
        if self._store is not None and not self._has_output:
            written = self._target.written
            self._mark(
                lambda span: replace(span, first_output=span.first_output or written.get(span.partition, span.start))
            )
            self._has_output = True

    def before_dead_letters(self) -> None:
        """See `ReleaseHooks`."""
        if self._store is not None and not self._has_dead_letters:
            self._mark(lambda span: replace(span, has_dead_letters=True))
            self._has_dead_letters = True

    def _mark(self, change: Callable[[ReleaseSpan], ReleaseSpan]) -> None:
        try:
            self._change_spans(lambda span: change(span) if self._is_own(span) else span)
        except Refused as error:  # not the fault of a record
            raise Unavailable(error.message, hint=error.hint) from error
        latest = {span.partition: span for span in self._journal.spans}
        if not all(self._is_own(latest[number]) for number in self._partitions & latest.keys()):
            raise Conflict(f"cannot write to {self._route.target.shown}: another release of this stage has taken over")

    def tick(self) -> None:
        """See `ReleaseHooks`. Kafka expires the journal like any other offset, so it is renewed."""
        if self._store is None or self._verdicts is None:
            return
        now, own = time.monotonic(), self._verdicts.release
        spans = [span for span in self._journal.spans if self._route.chain.has(span.partition)]
        awaits_test = any(span.awaits_test and self._is_own(span) for span in spans)
        awaits_verdict = any(span.state == "trial" and span.release != own for span in spans)
        with suppress(Error):  # the next call tries again
            if now - self._polled_at > POLL_S and (awaits_test or awaits_verdict):
                self._polled_at = now
                if (verdicts := fetch_verdicts()) is not None and verdicts.release == own:
                    self._verdicts = verdicts
                    self.settle(None)
                    if awaits_test and not verdicts.awaits_test:
                        self._change_spans(self._as_tested)
            if self._store.is_in_kafka and now - self._renewed_at > RENEW_S:
                self._change_spans(lambda span: span, renews=True)
                self._renewed_at = now

    def _as_tested(self, span: ReleaseSpan) -> ReleaseSpan:
        return replace(span, awaits_test=False) if self._is_own(span) else span

    def _change_spans(self, change: Callable[[ReleaseSpan], ReleaseSpan], *, renews: bool = False) -> None:
        assert self._store is not None

        def changed(stored: ReleaseJournal) -> ReleaseJournal:
            journal = stored if stored.revision else self._journal  # it has expired, or its table was dropped
            return replace(journal, spans=tuple(map(change, journal.spans)))

        self._journal = self._store.update(changed, renews=renews)


def _identity(span: ReleaseSpan) -> object:
    return span.release, span.source, span.partition, span.began_ms
