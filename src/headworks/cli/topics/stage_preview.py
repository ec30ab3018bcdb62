"""`hw stage try`: shows the newest records of a stage's source as the stage would write them."""

import json
import sys
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from headworks.cli.context import CliContext, print_lines
from headworks.cli.text import Display
from headworks.cli.topics.pipeline_tests import diff_lines
from headworks.cli.topics.records import line_of, print_records
from headworks.client import find_home
from headworks.config.reading.applied_from import applied_from
from headworks.config.reading.variables import escape
from headworks.connector_api.registry import SOURCES, parse_address
from headworks.errors import NotFound, Refused, Unavailable
from headworks.foundation.sizes import pluralize
from headworks.model.specs import TopicSpec
from headworks.model.stage.specs import FORMAT_FIELD, Address, StageSpec
from headworks.nodes.topic_location import uses_shared
from headworks.operations.applied_spec import applied_spec
from headworks.operations.topics.as_read import TopicReader
from headworks.operations.topics.connection import connected
from headworks.operations.topics.edited_stage import edit_notice, edited_copy
from headworks.operations.topics.records import newest_records
from headworks.operations.topics.source_sample import sample_source
from headworks.operations.topics.stage_replay import find_stage
from headworks.operations.working_copy import WorkingCopy, load_platform
from headworks.pipeline_tests.cases import Entry
from headworks.pipeline_tests.differences import differences, entry_of
from headworks.pipeline_tests.recording import current_lookup_rows, recorded_test, save_test
from headworks.records.captured_changes import change_of
from headworks.records.record_fields import RecordFields
from headworks.records.sql.statements import stage_query_problem
from headworks.records.sql.text import LONE_WINDOW_FUNCTION, has_lone_window_function
from headworks.records.typed_records import raw_types
from headworks.stage.offline.runner import Output, Runner, source_decoders, stage_process
from headworks.stage.offline.steps import Rejected, decoded
from headworks.stage.transforms.field_proposal import proposal
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record
lazy from headworks.cli.commands.configuration import choose_home

REASONS_MAX = 3


class PreviewOptions(NamedTuple):
    """The options of the command."""

    limit: int
    sql: str | None
    edited: bool
    file: str | None
    compare: bool
    save: str | None


class _Sample(NamedTuple):
    """`topics` has the declaration of a shared source, which another node may own."""

    records: list[Record]
    topics: dict[str, TopicSpec]


class _Outcome(NamedTuple):
    results: list[Record]
    rejected: Rejected
    warning: str


def preview(cli: CliContext, name: str, options: PreviewOptions) -> None:
    """Print the results, or their differences from those of the applied stage."""
    applied, copy = _configurations(cli, name, options)
    home = cli.home.absolute()
    unit = find_stage(copy.platform, name)
    if options.sql is not None:
        copy = _with_sql(cli, copy, unit.full_name, options.sql)
    stage = copy.expanded(copy.platform.units[unit.full_name], str(home))
    source = parse_address(stage.spec.source)
    origin = source.name or source.shown
    with stage_process(stage):  # addresses use paths relative to its directory
        if source.in_kafka:
            sample = _newest(cli, source, options.limit, moves=uses_shared(unit))
        elif (records := _sample(cli, home, unit.name, stage.spec, options.limit)) is not None:
            sample = _Sample(records, {})
        else:
            return
    if not sample.records:
        raise NotFound(f"cannot preview {name}: {origin} has no records")
    outcome = _run(cli, copy, name, sample)
    if options.compare:
        _print_comparison(cli, _run(cli, applied, name, sample), outcome)
    else:
        _print_results(cli, name, outcome.results)
    sys.stdout.flush()
    counts = (
        f"{pluralize(len(sample.records), 'record')} from {origin} produced {pluralize(len(outcome.results), 'result')}"
    )
    cli.message(f"{counts}; nothing was written")
    if unit.bypass and options.sql is None:
        cli.message("records pass unchanged, because of `bypass: true`", "yellow")
    for _, reason in outcome.rejected[:REASONS_MAX]:
        cli.message(f"would be dead-lettered: {reason}", "yellow")
    if outcome.warning:
        cli.message(outcome.warning, "yellow")
    inputs = decoded(sample.records, source_decoders(stage, sample.topics | copy.platform.topics)).records
    if not inputs:
        raise NotFound(f"cannot preview {name}: {origin} has no records that can be decoded")
    if options.save:
        rows = current_lookup_rows(stage, partial(_lookup_client, cli, uses_shared(unit)))
        path = save_test(options.save, recorded_test(copy, stage.name, inputs, rows, str(home)))
        cli.message(f"saved {path}; it contains real data, so review it before you commit it")
    elif not options.compare:
        _propose_fields(cli, stage.spec, inputs, is_bypassed=unit.bypass)


def _configurations(cli: CliContext, name: str, options: PreviewOptions) -> tuple[WorkingCopy, WorkingCopy]:
    """The applied configuration, and the one to run. While the platform is down, the files stand for both."""
    try:
        applied = WorkingCopy(applied_spec(cli.client()))
    except find_home.SelectionError, Unavailable:
        compares_files = options.compare and options.sql is None
        if compares_files or (copy := _without_platform(cli, options.file)) is None:
            raise
        cli.message("the platform is not running, so this is the stage in the file", "dim")
        return copy, copy
    home = cli.home.absolute()
    if options.edited or options.file or (options.compare and options.sql is None):
        return applied, edited_copy(home, applied.platform, name, options.file)
    if options.sql is None and (notice := edit_notice(home, applied.platform, find_stage(applied.platform, name))):
        cli.message(notice, "yellow")
    return applied, applied


def _without_platform(cli: CliContext, file: str | None) -> WorkingCopy | None:
    """Load `file`, the files that were last applied, or the nearest one. None if the platform is running."""
    if file:
        choose_home(cli, [file], move=False)
    if find_home.is_running(cli.home):
        return None
    nearest = find_home.file_above(find_home.here())
    layers = [file] if file else applied_from(cli.home).layers or ([str(nearest)] if nearest else [])
    return load_platform(layers, str(cli.home.absolute())) if layers else None


def _with_sql(cli: CliContext, copy: WorkingCopy, name: str, sql: str) -> WorkingCopy:
    stage = copy.stages[name]
    if problem := stage_query_problem(sql, stage.lookups):
        raise Refused(f"cannot run this query: {problem[0]}", hint="select from the table `records`")
    if not stage.window_s and has_lone_window_function(sql):
        cli.message("; ".join(LONE_WINDOW_FUNCTION), "yellow")
    unit = replace(copy.platform.units[name], stage=replace(stage, sql=escape(sql), program=(), plugin=""))
    return copy._replace(platform=replace(copy.platform, units=copy.platform.units | {name: unit}))


def _run(cli: CliContext, copy: WorkingCopy, name: str, sample: _Sample) -> _Outcome:
    """The outcome for the stage's first target."""
    home = str(cli.home.absolute())
    unit = find_stage(copy.platform, name)
    stage = copy.expanded(unit, home)
    stage = stage._replace(spec=replace(stage.spec, targets=stage.spec.targets[:1]))
    outputs = list[Output]()
    topics = sample.topics | copy.platform.topics
    clients = partial(_lookup_client, cli, uses_shared(unit))
    has_changes = any(map(change_of, sample.records))
    runner = Runner(
        [stage], outputs.append, topics=topics, home=home, clients=clients, bisects=False, has_changes=has_changes
    )
    with closing(runner):
        runner.feed(stage.name, sample.records)
        runner.finish()
        results = [record for output in outputs for record in output.records]
        rejected = [letter for output in outputs for letter in output.rejected]
        return _Outcome(results, rejected, runner.warnings.get(stage.name, ""))


def _print_comparison(cli: CliContext, applied: _Outcome, edited: _Outcome) -> None:
    diff = differences(_entries(applied), _entries(edited))
    cli.show(
        {"schema": "hw.stage-comparison/1", "changed": bool(diff), "diff": diff},
        lambda _, display: ["- applied, + edited", *diff_lines(diff, display)] if diff else ["the results are equal"],
    )


def _entries(outcome: _Outcome) -> list[Entry]:
    results = [entry_of(record, with_headers=False) for record in outcome.results]
    return results + [{"value": {"dead letter": entry_of(record)["value"]}} for record, _ in outcome.rejected]


def _print_results(cli: CliContext, name: str, results: list[Record]) -> None:
    if cli.form == "json":
        entries = [json.loads(RecordFields(0, record).line(name)) for record in results]
        cli.show({"schema": "hw.records/1", "records": entries}, lambda *_: [])
    elif cli.form == "jsonl":
        numbered = [(0, record._replace(offset=number)) for number, record in enumerate(results)]
        print_records(cli, name, numbered, raw=False)
    else:
        display = cli.display()
        print_lines([_line(record, display) for record in results])


def _propose_fields(cli: CliContext, stage: StageSpec, inputs: list[Record], *, is_bypassed: bool) -> None:
    connector = SOURCES[parse_address(stage.source).kind]
    is_raw = not (raw_types(inputs[-1]) or (connector.replayable and (stage.changes_records or is_bypassed)))
    lacks_fields = not connector.check_fields and dict(stage.fields).keys() <= {FORMAT_FIELD}
    if is_raw and lacks_fields and (lines := proposal(inputs, stage.payload_format)):
        cli.message("to give the values types, check these keys and add them to the stage:")
        print(*lines, sep="\n", file=sys.stderr)


def _lookup_client(cli: CliContext, is_shared: bool, _: Address) -> KafkaClient:
    with connected(cli.client(), shared=is_shared) as (cluster, _about):
        return cluster.another(cluster.patience_s)


def _line(record: Record, display: Display) -> str:
    """Format a record as `hw topic tail` does, but without partition and offset, which it does not have yet."""
    return line_of(0, record._replace(offset=0), display).replace(f"  {'0@0':8}", "", 1)


def _newest(cli: CliContext, source: Address, limit: int, *, moves: bool) -> _Sample:
    """The latest records of a topic. `moves`: the stage uses the shared topics on every node."""
    declared = None
    if source.is_remote_topic and not source.is_shared:
        with connect(source.place) as cluster:
            latest = newest_records(cluster, source.name, limit)
    else:
        with connected(cli.client(), shared=source.is_shared or moves) as (cluster, topics_info):
            latest = newest_records(cluster, source.name, limit)
            declared = TopicReader(cli.client(), source.name, topics_info).spec
    topics = {source.name: declared} if declared and source.is_platform_topic else {}
    return _Sample([record for _, record in latest], topics)


def _sample(cli: CliContext, home: Path, name: str, stage: StageSpec, limit: int) -> list[Record] | None:
    """The latest records of a source that is not a topic; None if it has only listed its contents."""
    records, rows, warning = sample_source(str(home), name, stage, limit)
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip(), file=sys.stderr)
    if warning:
        cli.message(warning, "yellow")
    return None if rows and not records else records
