"""The steps of a recompute for one stage. The package's docstring explains their order."""

import os
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from functools import partial
from itertools import chain, islice
from operator import attrgetter
from pathlib import Path

from msgspec.structs import replace

from headworks.connector_api.registry import parse_address
from headworks.errors import Refused
from headworks.foundation.sizes import pluralize
from headworks.history.files.file_names import DAY_MS
from headworks.history.record_sort import sorted_records
from headworks.model.stage.specs import target_of_group, without_topic_options
from headworks.native.inherited_files import descriptor_of
from headworks.records.event_order import order_ms
from headworks.records.sql.state import LAST_OUTPUT
from headworks.records.sql.statements import state_references
from headworks.stage.assemble import client_of, routes_of, transform_of
from headworks.stage.kafka.topic_target import signed_record
from headworks.stage.offline.runner import OfflineStage, Output, Runner
from headworks.stage.recompute.live_delivery import LiveDelivery
from headworks.stage.recompute.messages import (
    IMPOSSIBLE,
    Job,
    Replacement,
    Report,
    StepRequest,
    Uncorrected,
    overtaken_error,
)
from headworks.stage.recompute.range_target import RangeTarget, range_target_of
from headworks.stage.recompute.ranges import ALL_TIME, NEVER_MS, TimeCounts, TimeRange, keeps_time
from headworks.stage.recompute.source_input import SourceInput
from headworks.stage.recompute.spool import CHUNK_RECORDS, Spool
from headworks.stage.recompute.sums import compare_sums
from headworks.stage.recompute.topic_snapshot import TopicSnapshot
from headworks.stage.recompute.warm_up import LatestWarmUp
from headworks.stage.route import Route
from headworks.stage.windowing.window_grid import grid_of
from headworks.streams.log.record_batch import Record

SETTLE_S, POLL_S = 30.0, 0.2  # for a live stage to finish the range
SHORTEN_S = 3.0  # of that wait, after which a range without a chosen end excludes the undelivered records
KEYS_MAX = 1_000_000  # whose first record is noted
MISSING_FIELD = "no record so far has"  # in a warning: a misspelt name would replace values with null
_NO_RESULT = "without a new result at the same time"
_time_of = attrgetter("timestamp_ms")


class StageSteps:
    """Runs with the environment of the stage. `progress` receives a line of text for each chunk of records."""

    def __init__(self, job: Job, progress: Callable[[str], object]) -> None:
        self._job, self._progress = job, progress
        self._routes = [route._replace(stage_name=job.name) for route in routes_of(job.spec, 1, threading.Event())]
        self._source = parse_address(job.spec.raw or job.spec.source)
        self._client = client_of(self._source)
        self._spool = Spool(descriptor_of(job.output_fd))
        self._state = state_references(job.spec.sql, job.spec.lookups)
        self._first_times = dict[bytes | None, int]()  # by key
        self._latest_warm_up = LatestWarmUp(self._state.latest)
        self._targets = list[tuple[LiveDelivery, RangeTarget]]()
        self._deliveries = list[LiveDelivery]()
        self._topics = list[tuple[Route, dict[int, int]]]()  # the target topics, with their end offsets at the mark
        self._marked = self._snapshot()
        self._source_input = SourceInput(
            self._client, self._source.name, without_topic_options(job.spec.source), job.archive
        )

    def close(self) -> None:
        """Release the archive, if the steps end before `compute`."""
        self._source_input.close()

    def run(self, request: StepRequest) -> Report:
        """Run one step."""
        steps = {
            "mark": self._mark,
            "settle": self._settle,
            "compute": self._compute,
            "compare": self._compare,
            "replace": self._replace,
        }
        with closing(self._client):
            return steps[request.step](request)

    def _snapshot(self) -> TopicSnapshot:
        return TopicSnapshot(self._client, self._source.name)

    def _runner(self, emit: Callable[[Output], None]) -> closing[Runner]:
        job, home = self._job, os.environ.get("HEADWORKS_HOME")
        sources = self._source_input.with_loads(job.sources) if job.spec.window_s else ()
        stage = OfflineStage(job.name, job.spec, dict(os.environ), sources=sources)
        return closing(Runner([stage], emit, topics=self._job.topics, home=home or "", clients=client_of))

    # --- mark

    def _mark(self, request: StepRequest) -> Report:
        job, report = self._job, Report()
        report.grid = grid_of(job.spec.window_s, os.environ) if job.spec.window_s else None
        self.close()
        for delivery, _ in self._targets if request.may_shorten else ():
            arrivals = delivery.arrived(self._snapshot(), self._marked)
            report.arrived_ms = min(report.arrived_ms, _oldest_ms(arrivals, request.range))
        self._targets.clear()
        self._deliveries.clear()
        for route in () if job.spec.raw else self._routes:  # raw payloads are committed together with their results
            delivery = LiveDelivery(route, job.home, report.grid)
            if not route.target.in_kafka:
                target = range_target_of(route)
                if reason := target.open():
                    report.uncorrected.append(Uncorrected(job.name, route.target.shown, reason))
                    continue
                if any(delivery.pending(self._snapshot())):
                    target.flush()
                report.oldest_row_ms = min(report.oldest_row_ms, target.oldest_ms())
                self._targets.append((delivery, target))
            if report.grid is not None:
                delivery.note_closed_windows(self._marked)
                report.closed_ms = max(report.closed_ms, delivery.closed_ms)
            self._deliveries.append(delivery)
        self._topics = [(route, _ends_of_topic(route)) for route in self._routes if route.target.in_kafka]
        if job.input_fd is None:
            report.input = self._source_input.open()
            report.warnings += self._source_input.warnings
        self._marked = self._snapshot()
        for delivery in self._deliveries:
            report.pending_ms = min(report.pending_ms, _oldest_ms(delivery.pending(self._marked), ALL_TIME))
        return report

    # --- settle

    def _settle(self, request: StepRequest) -> Report:
        source, began_at = self._snapshot(), time.monotonic()
        targets = dict(self._targets)
        for delivery in self._deliveries:
            while self._affects(delivery.route, delivery.pending(source), request.range):
                name, target = self._job.name, delivery.route.target.shown
                waited_s = time.monotonic() - began_at
                if request.may_shorten and waited_s > min(SHORTEN_S, SETTLE_S):
                    pending_ms = _oldest_ms(delivery.pending(source), request.range)
                    if pending_ms < NEVER_MS:
                        return Report(pending_ms=pending_ms)
                if waited_s > SETTLE_S:
                    hint = f"choose an earlier --until, or wait for its backlog, window or file; see `hw why {name}`"
                    raise Refused(f"cannot recompute: {name} has not finished this range for {target}", hint=hint)
                self._progress(f"waiting for the live stage to finish the range for {target}")
                if delivery in targets:
                    targets[delivery].flush()
                time.sleep(POLL_S)
        return Report()

    def _affects(self, route: Route, chunks: Iterable[list[Record]], period: TimeRange) -> bool:
        """Whether source records can lead to rows in the range."""
        job = self._job
        if job.spec.window_s or (job.keeps_time if route.target.in_kafka else keeps_time(job.spec)):
            return any(period.select(chunk) or self._latest_warm_up.precedes(chunk, period) for chunk in chunks)
        if route.target.in_kafka:
            return any(chunks)
        results = list[Record]()
        with self._runner(lambda output: results.extend(period.select(output.records))) as runner:
            for records in chunks:
                runner.feed(job.name, records)
                if results:
                    return True
            if self._state.latest:
                runner.finish()
        return bool(results)

    # --- compute

    def _compute(self, request: StepRequest) -> Report:
        job, report = self._job, Report()
        period = ALL_TIME if job.needs_history else request.range
        rejected_count, first_reason = 0, ""

        def emit(output: Output) -> None:
            nonlocal rejected_count, first_reason
            self._store(output)
            report.oldest_result_ms = min([report.oldest_result_ms, *map(_time_of, output.records)])
            for record, reason in output.rejected:
                if request.range.select([record]):
                    rejected_count += 1
                    first_reason = first_reason or reason

        self._spool.clear()
        self._first_times.clear()
        self._latest_warm_up = LatestWarmUp(self._state.latest)
        with closing(self._source_input), self._runner(emit) as runner:
            for records in self._counted(self._input(period, request), "read"):
                report.oldest_record_ms = min([report.oldest_record_ms, *map(_time_of, records)])
                self._note_keys(records, request.warm_from_ms)
                runner.feed(job.name, records if job.needs_history else period.select(records))
            runner.finish()
            for warning in runner.warnings.values():
                findings = report.doubts if MISSING_FIELD in warning else report.warnings
                findings.append(f"{job.name}: {warning}")
        self._spool.flush()
        first_day_ms = min(request.range.start_ms + DAY_MS, request.range.end_ms)
        first_times = (*self._first_times.values(), *self._latest_warm_up.cold_until().values())
        report.warmed_ms = max((at + 1 for at in first_times if at < first_day_ms), default=0)
        if rejected_count:
            report.warnings.append(f"{job.name} fails on {pluralize(rejected_count, 'record')}: {first_reason}")
        return report

    def _input(self, period: TimeRange, request: StepRequest) -> Iterator[list[Record]]:
        job = self._job
        scratch = Path(job.scratch) if os.access(job.scratch, os.W_OK) else None
        if job.input_fd is None:
            records = self._source_input.read(self._marked, period, scratch, archive=request.reads_archive)
        else:
            records = chain.from_iterable(Spool(descriptor_of(job.input_fd)).read(self._source.name))
        if self._state.names:
            records = sorted_records(records, self._state_order(), scratch)
        while chunk := list(islice(records, CHUNK_RECORDS)):
            yield chunk

    def _state_order(self) -> Callable[[Record], int]:
        """The query sees the time that `fields` read from the payload."""
        reading = replace(self._job.spec, sql="")
        if keeps_time(reading):
            return order_ms
        fields = transform_of(reading, "")
        return lambda record: order_ms([*fields.apply(self._source.name, 0, [record]).records, record][0])

    def _note_keys(self, records: Sequence[Record], from_ms: int) -> None:
        if self._state.latest:
            self._latest_warm_up.observe(TimeRange(from_ms).select(records))
        if self._state.is_per_key and len(self._first_times) < KEYS_MAX:
            for record in TimeRange(from_ms).select(records):
                self._first_times.setdefault(record.key, record.timestamp_ms)

    def _store(self, output: Output) -> None:
        routes = [self._routes[self._job.spec.targets.index(target)] for target in output.targets]
        records, topic = output.records, self._job.topics.get(routes[0].target.shown)
        if topic is not None and topic.schema is not None:
            records = [signed_record(record, routes[0].target_group, topic) for record in records]
        self._spool.add(tuple(route.target.shown for route in routes), records)

    def _counted(self, chunks: Iterable[list[Record]], verb: str) -> Iterator[list[Record]]:
        count = 0
        for records in chunks:
            yield records
            count += len(records)
            self._progress(f"{verb} {count:,} records")

    # --- compare

    def _compare(self, request: StepRequest) -> Report:
        name, period = self._job.name, request.range
        report = Report(doubts=self._state_doubts(period) if request.is_truncated else [])
        report.is_cold = bool(report.doubts)
        report.doubts += self._split_windows(request)
        for delivery, target in self._targets:
            shown = delivery.route.target.shown
            before, after = target.count(period), self._count_results(delivery.route, period)
            sums = compare_sums(target.sums(period), self._results(delivery.route, period))
            report.replacements.append(Replacement(name, shown, before.total, after.total, sums=sums))
            missing = before.rows_missing_from(after)
            if missing and self._has_arrivals(delivery, period):
                report.overtaken.append(shown)
            elif missing:
                report.doubts.append(f"{shown} has {pluralize(missing, 'row')} {_NO_RESULT}")
        for route, ends in self._topics:
            if missing := _count_in_topic(route, ends, period).rows_missing_from(self._count_results(route, period)):
                _check_other_stages(route)
                report.doubts.append(f"{route.target.shown} has {pluralize(missing, 'record')} {_NO_RESULT}")
        return report

    def _count_results(self, route: Route, period: TimeRange) -> TimeCounts:
        return TimeCounts(record.timestamp_ms for chunk in self._results(route, period) for record in chunk)

    def _split_windows(self, request: StepRequest) -> Iterator[str]:
        """Stored rows may come from an earlier `window` or zone. Only a row at a boundary proves that they share it."""
        for delivery, target in self._targets:
            closed_ms = delivery.closed_ms if self._job.spec.window_s else request.closed_ms
            for edge, time_ms in zip(("start", "end"), request.range, strict=True):
                instant = TimeRange(time_ms, time_ms + 1)
                if time_ms >= closed_ms or time_ms <= target.oldest_ms():
                    continue
                if not any(map(instant.select, delivery.pending(self._marked))) and not target.count(instant).total:
                    name = delivery.route.target.shown
                    yield f"{name} has no row at the {edge} of the range, which may split a window of an earlier length"

    def _state_doubts(self, period: TimeRange) -> list[str]:
        if self._state.columns_of(LAST_OUTPUT):
            return [f"`{LAST_OUTPUT}` in {self._job.name} may depend on records that are no longer retained"]
        cold_keys = {key for key, time_ms in self._first_times.items() if period.start_ms <= time_ms < period.end_ms}
        cold_keys |= {key for key, time_ms in self._latest_warm_up.cold_until().items() if period.start_ms <= time_ms}
        cold = len(cold_keys)
        return [f"{self._job.name} has no earlier record to warm the state of {pluralize(cold, 'key')}"] if cold else []

    def _results(self, route: Route, period: TimeRange) -> Iterator[list[Record]]:
        return filter(None, map(period.select, self._spool.read(route.target.shown)))

    # --- replace

    def _replace(self, request: StepRequest) -> Report:
        report = Report()
        self._source_input.check_uncorrected()
        for delivery, target in self._targets:
            results = self._counted(self._results(delivery.route, request.range), "wrote")
            check = partial(self._check_arrivals, delivery, request.range)
            report.replacements.append(target.replace(request, results, check))
        return report

    def _check_arrivals(self, delivery: LiveDelivery, period: TimeRange) -> None:
        if self._has_arrivals(delivery, period):
            raise overtaken_error(delivery.route.target.shown)

    def _has_arrivals(self, delivery: LiveDelivery, period: TimeRange) -> bool:
        return self._affects(delivery.route, delivery.arrived(self._snapshot(), self._marked), period)


def _oldest_ms(chunks: Iterable[list[Record]], period: TimeRange) -> int:
    return min((record.timestamp_ms for records in chunks for record in period.select(records)), default=NEVER_MS)


def _ends_of_topic(route: Route) -> dict[int, int]:
    with route.client(route.target) as client:
        return TopicSnapshot(client, route.target.name).ends


def _count_in_topic(route: Route, ends: dict[int, int], period: TimeRange) -> TimeCounts:
    """Records beyond `ends` may follow from input beyond the mark. The next stage treats them as arrivals."""
    with route.client(route.target) as client:
        topic = TopicSnapshot(client, route.target.name)
        topic.ends |= ends
        return TimeCounts(topic.times_of_results(period))


def _check_other_stages(route: Route) -> None:
    """Unexplained records of a topic may come from a stage on another node, or from one that was removed."""
    with route.client(route.target) as client:
        writers = {group for group in client.list_groups() if target_of_group(group) == route.target.label}
    if others := writers - {route.target_group}:
        message = f"cannot recompute: another stage has also written to {route.target.name} (group {min(others)})"
        raise Refused(
            message, hint=f"choose another range, or start at a stage that reads {route.target.name}", code=IMPOSSIBLE
        )
