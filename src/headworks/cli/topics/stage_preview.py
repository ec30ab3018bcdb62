"""`hw stage try`: shows the newest records of a stage's source as the stage would write them."""

from __future__ import annotations

import json
import os
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import chdir, closing, contextmanager
from functools import partial, reduce
from pkgutil import resolve_name
from typing import cast

import msgspec

from headworks.cli.context import CliContext, print_lines
from headworks.cli.text import Display
from headworks.cli.topics.records import line_of, print_records
from headworks.config.run_environment import Launch, RunFacts, expand_unit
from headworks.connectors.table import SOURCES, parse_address, shown_address
from headworks.errors import NotFound, Refused
from headworks.foundation.sizes import pluralize
from headworks.model.field_types import FieldTypes
from headworks.model.schema_types import schema_types
from headworks.model.specs import UnitSpec
from headworks.model.stages import FORMAT_FIELD, Address, StageSpec, without_topic_options
from headworks.names import short
from headworks.nodes.topic_location import uses_shared
from headworks.operations.applied_spec import applied_spec
from headworks.operations.topics.as_read import TopicReader
from headworks.operations.topics.connection import connected
from headworks.operations.topics.field_proposal import proposal
from headworks.operations.topics.records import newest_records
from headworks.stage.assemble import routes_of, source_of, transform_of
from headworks.stage.interface import Preview, Previewable
from headworks.stage.transforms.decoding import avro_decoder, with_schema_types
from headworks.stage.transforms.transform import Transform
from headworks.stage.windowing.window_grid import grid_of
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record
from headworks.streams.record_fields import RecordFields
from headworks.streams.sql_statements import stage_query_problem
from headworks.streams.sql_text import LONE_WINDOW_FUNCTION, has_lone_window_function
from headworks.streams.typed_records import raw_types
from headworks.streams.window_sql import WindowQuery


def preview(cli: CliContext, name: str, limit: int, sql: str | None) -> None:
    """Print the results. `sql` overrides the stage's own query."""
    unit, launch = _launch(cli, name)
    stage = msgspec.json.decode(launch.env["HEADWORKS_STAGE"], type=StageSpec)
    if sql is not None:
        if problem := stage_query_problem(sql, stage.lookups):
            raise Refused(f"cannot run this query: {problem[0]}", hint="select from the table `records`")
        if not stage.window_s and has_lone_window_function(sql):
            cli.message("; ".join(LONE_WINDOW_FUNCTION), "yellow")
        stage = msgspec.structs.replace(stage, sql=sql, program=(), plugin="")
    source = parse_address(stage.source)
    origin = source.name or source.shown
    with chdir(launch.directory), _in_zone(launch.env.get("TZ", "UTC")):  # addresses use paths relative to it
        inputs = (
            _newest(cli, source, limit, launch, moves=uses_shared(unit))
            if source.in_kafka
            else _sample(cli, unit.name, stage, limit)
        )
        if inputs is None:
            return
        if not inputs:
            raise NotFound(f"cannot preview {name}: {origin} has no records")
        clients = partial(_lookup_client, cli, uses_shared(unit))
        transform = transform_of(stage, str(cli.home), None, _target_types(cli, stage), launch.env, clients=clients)
        results, failed, warning = _run_transform(stage, transform, inputs, launch.env)
    if cli.form == "json":
        entries = [json.loads(RecordFields(0, record).line(name)) for record in results]
        cli.show({"schema": "hw.records/1", "records": entries}, lambda *_: [])
    elif cli.form == "jsonl":
        numbered = [(0, record._replace(offset=number)) for number, record in enumerate(results)]
        print_records(cli, name, numbered, raw=False)
    else:
        display = cli.display()
        print_lines([_line(record, display) for record in results])
    sys.stdout.flush()
    cli.message(
        f"{pluralize(len(inputs), 'record')} from {origin} produced {pluralize(len(results), 'result')}; "
        "nothing was written"
    )
    if unit.bypass and sql is None:
        cli.message("records pass unchanged, because of `bypass: true`", "yellow")
    for reason in failed[:3]:
        cli.message(f"would be dead-lettered: {reason}", "yellow")
    if warning:
        cli.message(warning, "yellow")
    connector = SOURCES[source.kind]
    is_raw = not (connector.replayable and (stage.changes_records or raw_types(inputs[-1]) or unit.bypass))
    lacks_fields = not connector.check_fields and dict(stage.fields).keys() <= {FORMAT_FIELD}
    if is_raw and lacks_fields and (lines := proposal(inputs, stage.payload_format)):
        cli.message("to give the values types, check these keys and add them to the stage:")
        print(*lines, sep="\n", file=sys.stderr)


def _lookup_client(cli: CliContext, is_shared: bool, _: Address) -> KafkaClient:
    with connected(cli.client(), shared=is_shared) as (cluster, _about):
        return cluster.another(cluster.patience_s)


@contextmanager
def _in_zone(zone: str) -> Iterator[None]:
    """SQLite and the transforms take the stage's zone from the process."""
    before, os.environ["TZ"] = os.environ.pop("TZ", None), zone
    time.tzset()
    try:
        yield
    finally:
        del os.environ["TZ"]
        os.environ.update({} if before is None else {"TZ": before})
        time.tzset()


def _target_types(cli: CliContext, stage: StageSpec) -> FieldTypes:
    """The types that the schema of the first target requires of a query's results."""
    topic = applied_spec(cli.client()).topics.get(without_topic_options(stage.targets[0])) if stage.sql else None
    return schema_types(topic.schema.text) if topic and topic.schema else {}


def _line(record: Record, display: Display) -> str:
    """Format a record as `hw topic tail` does, but without partition and offset, which it does not have yet."""
    return line_of(0, record._replace(offset=0), display).replace(f"  {'0@0':8}", "", 1)


def _newest(cli: CliContext, source: Address, limit: int, launch: Launch, *, moves: bool) -> list[Record]:
    """The latest records of a topic, decoded as in the stage. `moves`: it uses the shared topics on every node."""
    steps = [avro] if (avro := avro_decoder(launch.env)) else []
    if source.kind == "kafka" and not source.is_shared:
        with connect(source.place) as cluster:
            latest = newest_records(cluster, source.name, limit)
    else:
        with connected(cli.client(), shared=source.is_shared or moves) as (cluster, topics_info):
            latest, reader = (
                newest_records(cluster, source.name, limit),
                TopicReader(cli.client(), source.name, topics_info),
            )
        steps.append(reader.convert)
        if source.kind == "topic" and reader.spec and reader.spec.schema:
            steps.append(partial(with_schema_types, schema=reader.spec.schema))
    decoded = []
    for _, record in latest:
        try:
            decoded.append(reduce(lambda result, step: step(result), steps, record))
        except Refused as error:
            cli.message(f"record {record.offset} would be dead-lettered: {error.message}", "yellow")
    return decoded


def _sample(cli: CliContext, name: str, stage: StageSpec, limit: int) -> list[Record] | None:
    """The latest records of a source that is not a topic; None if it has only listed its contents."""
    with closing(source_of(routes_of(stage, 1, threading.Event())[0]._replace(stage_name=name))) as source:
        if browse := SOURCES[parse_address(stage.source).kind].preview:
            source.open()
            records, rows, warning = cast(Preview, resolve_name(browse)(source, limit))
        elif isinstance(source, Previewable):
            source.open()
            records, rows, warning = Preview(source.newest(limit))
        else:
            raise Refused(f"cannot preview {shown_address(stage.source)}: this kind of source does not support it")
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip(), file=sys.stderr)
    if warning:
        cli.message(warning, "yellow")
    return None if rows and not records else records


def _launch(cli: CliContext, name: str) -> tuple[UnitSpec, Launch]:
    """The applied spec of a stage, and its launch parameters with variables and secrets expanded."""
    platform = cli.client().config(everything=True)["spec"] or {"units": {}}
    stages = {full: entry for full, entry in platform["units"].items() if entry.get("stage")}
    full = name if "/" in name else f"main/{name}"
    if full not in stages:
        known = ", ".join(short(entry) for entry in sorted(stages)) or "none"
        raise NotFound(f"cannot find the stage {name}", hint=f"available stages: {known}")
    facts = RunFacts(
        str(cli.home),
        f"{full}#0",
        time.time(),
        platform["name"],
        platform["root"],
        interpreter_dir=os.path.dirname(sys.executable),
        path=os.environ.get("PATH", ""),
    )
    unit = msgspec.convert(stages[full], UnitSpec)
    return unit, expand_unit(unit, facts)


def _run_transform(
    stage: StageSpec, transform: Transform, inputs: list[Record], env: Mapping[str, str]
) -> tuple[list[Record], list[str], str]:
    """The results, the reasons for dead letters, and any warning."""
    if not stage.window_s:
        result = transform.apply(parse_address(stage.source).name, 0, inputs)
        return result.records, list(result.failed.values()), transform.warning
    query, grid, windows = WindowQuery(stage.sql), grid_of(stage.window_s, env), dict[int, list[Record]]()
    for record in inputs:
        windows.setdefault(grid.bounds(record.timestamp_ms)[0], []).append(record)
    results, errors = list[Record](), list[str]()
    for start_ms in sorted(windows):
        records, failed = query.run(enumerate(windows[start_ms]), start_ms)
        results += records
        errors += failed.values()
    return results, errors, "; ".join(query.warnings)
