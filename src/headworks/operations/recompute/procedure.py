"""Runs a recompute as a procedure. Replacing a range is idempotent, so an interrupted one simply starts over."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlencode

import msgspec
from msgspec.structs import replace

from headworks.client import Answer, Client
from headworks.config.run_environment import Launch
from headworks.connector_api.registry import LOCAL_ARCHIVE_KINDS, parse_address
from headworks.errors import Conflict, Error, NotFound, Refused
from headworks.foundation import files
from headworks.history.archives import archive_stages, corrected_periods
from headworks.host.procedures import Record, journal_file, read_record
from headworks.model.signals.spans import PATH as SPANS_PATH
from headworks.model.signals.spans import CollectingSource, CollectingSources
from headworks.model.stage.graph import reachable
from headworks.model.stage.specs import Address, StageSpec, group_of, stage_in, without_topic_options
from headworks.names import short
from headworks.operations.applied_spec import applied_spec
from headworks.operations.procedures import Procedure, Progress
from headworks.operations.recompute.chain import Chain, Member, Order, Outcome, Superseded
from headworks.operations.recompute.movable_stages import with_movable_stages
from headworks.operations.recompute.plan import Plan, plan_of
from headworks.operations.recompute.processes import StageProcess, with_spools
from headworks.operations.topics.edited_stage import edit_notice
from headworks.operations.topics.stage_replay import find_stage, process_options
from headworks.signals.timelines import Timelines
from headworks.stage.recompute.messages import Archive
from headworks.stage.recompute.ranges import TimeRange
from headworks.system.runs.spawn_request import Installation, expand
from headworks.system.stage import history as stage_history

NAME = "recompute"
COMPUTING, REPLACING = "computing", "replacing"


class Journal(Record):
    """While `REPLACING`, the order has the end of the range, and some targets may already have the new rows."""

    order: Order


def recompute(client: Client, order: Order, show: Progress, *, confirmed: bool) -> Answer:
    """Preview a recompute or, if `confirmed`, perform it. Returns `hw.recompute/1`."""
    with _opened(client, show) as procedure:
        if (journal := procedure.record) is not None:
            hint = f"resume it with `{journal.resume}`, or give up with `{journal.abort}`"
            raise Conflict(f"cannot recompute {order.stage[:80]}: {journal.title} is unfinished", hint=hint)
        run = _Run(client, order, procedure)
        return run.perform() if confirmed else run.preview()


def plan(client: Client, order: Order, show: Progress) -> Plan:
    """The stages and targets that a recompute would involve."""
    with _opened(client, show) as procedure:
        return _Run(client, order, procedure).plan


def resume(client: Client, show: Progress, *, force: bool) -> Answer:
    """Finish an interrupted recompute."""
    with _opened(client, show) as procedure:
        if procedure.record is None:
            raise NotFound("cannot resume: no recompute is unfinished on this node", hint="see `hw status`")
        order = procedure.record.order
        return _Run(client, replace(order, force=order.force or force), procedure).perform()


def abort(client: Client, show: Progress) -> None:
    """Give up an interrupted recompute. Targets that it has replaced keep the new rows."""
    with _opened(client, show) as procedure:
        procedure.abort(lambda _: None)


def _opened(client: Client, show: Progress) -> AbstractContextManager[Procedure[Journal]]:
    client.platform()  # without a platform, no directory is created
    return Procedure.open(journal_file(client.home, NAME), Journal, NAME, show)


class _Run:
    def __init__(self, client: Client, order: Order, procedure: Procedure[Journal]) -> None:
        self._client = client
        self._home, self._procedure = client.home, procedure
        self._platform = applied_spec(client)
        if order.includes_movable:
            self._platform = with_movable_stages(client, self._platform)
        self._order = replace(order, stage=short(find_stage(self._platform, order.stage).full_name))
        specs = {short(name): unit.stage for name, unit in self._platform.units.items() if unit.stage}
        self._launches = {name: self._launch(name) for name in reachable(specs, [self._order.stage])}
        specs |= {name: stage_in(launch.env) for name, launch in self._launches.items()}
        self.plan = plan_of(specs, self._order.stage, order.targets)
        self._superseded_file = journal_file(self._home, NAME).with_name("superseded.json")
        self._superseded = read_record(self._superseded_file, dict[str, Superseded]) or {}  # by topic
        self._outdated_archives = {
            topic: entry.range for topic, entry in self._superseded.items() if not entry.is_archived
        }

    def preview(self) -> Answer:
        with self._chain() as chain:
            return self._response(chain.preview(), done=False)

    def perform(self) -> Answer:
        procedure = self._procedure
        if is_new := procedure.record is None:
            self._enter(COMPUTING, self._order)
        try:
            with self._chain() as chain:
                outcome = chain.perform(self._before_writing)
        except Error:
            if is_new and procedure.record and procedure.record.phase == COMPUTING:
                procedure.finish()
            else:
                procedure.report("the recompute is unfinished; continue with `hw stage recompute --resume`")
            raise
        self._note_archived(outcome)
        procedure.finish()
        return self._response(outcome, done=True)

    def _enter(self, phase: str, order: Order) -> None:
        command, title = "hw stage recompute", f"the recompute of {order.stage}"
        journal = Journal(order, title=title, resume=f"{command} --resume", abort=f"{command} --abort")
        self._procedure.enter(journal, phase)

    def _before_writing(self, period: TimeRange) -> None:
        """A later recompute that starts at an intermediate topic would bring the old results back."""
        self._enter(REPLACING, replace(self._order, end_ms=period.end_ms))
        for job in self.plan.jobs[1:]:
            earlier = self._superseded.get(job.spec.source)
            start_ms, end_ms = earlier.range if earlier else period
            merged = TimeRange(min(start_ms, period.start_ms), max(end_ms, period.end_ms))
            self._superseded[job.spec.source] = Superseded(merged, self._order.stage)
        files.replace(self._superseded_file, msgspec.json.encode(self._superseded), durable=True)

    def _note_archived(self, outcome: Outcome) -> None:
        """Mark each intermediate topic whose archive now has the new results for all of its outdated range.

        Take the chain raw -> clean -> hourly. A recompute of March from `raw` cannot rewrite the topic `clean`, so a
        later recompute that starts there would bring the old results back. If this run has also replaced March in the
        archive of `clean`, that archive is a safe input. It is not if an earlier run has left February outdated.
        """
        replaced = {(item.stage, item.target) for item in outcome.replacements}
        for job in self.plan.jobs[1:]:
            topic = job.spec.source
            start_ms, end_ms = self._outdated_archives.get(topic, outcome.range)
            is_covered = outcome.range.start_ms <= start_ms and end_ms <= outcome.range.end_ms
            if is_covered and (archive := self._archive_target(topic)) and (archive[0], archive[1].shown) in replaced:
                self._superseded[topic] = self._superseded[topic]._replace(is_archived=True)
        files.replace(self._superseded_file, msgspec.json.encode(self._superseded), durable=True)

    @contextmanager
    def _chain(self) -> Iterator[Chain]:
        platform, history = self._platform, stage_history.load(self._home)
        first, *others = self.plan.jobs
        first = replace(first, archive=self._input_archive(first.spec))
        with with_spools([first, *others], self._superseded_file.parent) as jobs, ExitStack() as stack:
            members = []
            for job in jobs:
                unit = find_stage(platform, job.name)
                home = stage_history.stage_home(self._home, history, platform.name, unit)
                options = process_options(self._home, unit, self._launches[job.name])
                sources = self._sources_of(without_topic_options(job.spec.source)) if job.spec.window_s else []
                complete = replace(job, home=home, topics=platform.topics, sources=sources)
                process = StageProcess(complete, options, self._procedure.report)
                members.append(Member(job, stack.enter_context(closing(process)).run))
            yield Chain(members, self._order, self._superseded.get(first.spec.source), self._corrected())

    def _launch(self, name: str) -> Launch:
        unit = find_stage(self._platform, name)
        return expand(Installation(str(self._home), secret=b""), self._platform, unit, f"{unit.full_name}#0")

    def _input_archive(self, reader: StageSpec) -> Archive | None:
        needs_payloads = reader.fields or reader.raw
        archive = None if needs_payloads else self._archive_of(reader.source)
        if archive:
            return replace(archive, polled_keys=self._polled_keys(parse_address(reader.source).name))
        if not self._order.archive:
            return None
        if needs_payloads:
            message = f"cannot recompute {self._order.stage} from an archive: it needs the original payloads"
            raise Refused(message, hint="omit --archive")
        hint = "it needs a stage on this node that copies the topic unchanged to `parquet:DIRECTORY`"
        raise NotFound(f"cannot find an archive of {parse_address(reader.source).shown}", hint=hint)

    def _polled_keys(self, topic: str) -> frozenset[str]:
        return frozenset(Timelines(self._sources_of(topic), topic).null_marking_keys)

    def _sources_of(self, topic: str) -> list[CollectingSource]:
        response = self._client.call("GET", f"{SPANS_PATH}?{urlencode({'topic': topic})}")
        return msgspec.convert(response, CollectingSources).sources

    def _archive_target(self, source: str) -> tuple[str, Address] | None:
        """The stage and the directory that `history.TOPIC` reads."""
        for kind in LOCAL_ARCHIVE_KINDS:
            for name, unit in sorted(archive_stages(self._platform, kind).items()):
                if unit.stage and unit.stage.source == source and not unit.stage.changes_records:
                    targets = map(parse_address, stage_in(self._launch(name).env).targets)
                    return name, next(address for address in targets if address.kind == kind)
        return None

    def _archive_of(self, source: str) -> Archive | None:
        if (found := self._archive_target(source)) is None:
            return None
        name, target = found
        unit, launch = find_stage(self._platform, name), self._launch(name)
        group = group_of(stage_in(launch.env).position_name(unit.app, unit.name), target)
        return Archive(str(Path(launch.directory, target.place)), group, self._order.archive)

    def _corrected(self) -> dict[str, list[TimeRange]]:
        corrected = dict[str, list[TimeRange]]()
        for source in sorted({job.spec.source for job in self.plan.jobs}):
            if archive := self._archive_of(source):
                with suppress(Refused, FileNotFoundError, PermissionError):  # no command could have corrected it
                    corrected[source] = [
                        TimeRange(*part) for part in corrected_periods(archive.directory, archive.group)
                    ]
        return corrected

    def _response(self, outcome: Outcome, *, done: bool) -> Answer:
        edits = [
            f"the applied version of {job.name} was used; its file differs or cannot be read"
            for job in self.plan.jobs
            if edit_notice(self._home, self._platform, find_stage(self._platform, job.name))
        ]
        return {
            "schema": "hw.recompute/1",
            "stage": self._order.stage,
            "done": done,
            "from": outcome.range.start_ms / 1000,
            "until": outcome.range.end_ms / 1000,
            "archive_until": outcome.archive_until_ms / 1000 or None,
            "targets": msgspec.to_builtins(outcome.replacements),
            "uncorrected": msgspec.to_builtins([*outcome.uncorrected, *self.plan.uncorrected]),
            "needs_force": outcome.doubts,
            "warnings": [*outcome.warnings, *self.plan.warnings, *edits],
        }
