"""What `hw stage try` shows: the newest records of a stage's source, as the stage would write them."""

from __future__ import annotations

import json
import sys

import msgspec

from headworks.cli.commands.topic import connected
from headworks.cli.context import CliContext
from headworks.cli.text import many
from headworks.cli.topics.as_read import TopicReader
from headworks.cli.topics.records import newest_records, print_records
from headworks.errors import NotFound, Refused
from headworks.model.stages import StageSpec, parse_address
from headworks.names import short
from headworks.stage.places import transform_of
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from headworks.streams.record_fields import RecordFields
from headworks.streams.record_sql import query_problem
from headworks.streams.window_sql import WindowQuery


def preview(cli: CliContext, name: str, limit: int, sql: str | None) -> None:
    """Print the results. `sql`: instead of the stage's own."""
    stage = _stage(cli, name)
    if sql is not None:
        if problem := query_problem(sql):
            raise Refused(f"cannot try this query: {problem[0]}", hint="the table is called `records`")
        stage = msgspec.structs.replace(stage, sql=sql, program=(), plugin="")
    source = parse_address(stage.source)
    if source.kind == "kafka":
        with connect(source.place) as cluster:
            found, reader = newest_records(cluster, source.name, limit), None
    else:
        with connected(cli) as (cluster, about):
            found, reader = newest_records(cluster, source.name, limit), TopicReader(cli, source.name, about)
    if not found:
        raise NotFound(f"cannot try {name}: {source.name} has no records")
    records = list(reader.convert_all(found, lambda told: cli.message(told, "yellow"))) if reader else found
    made, failed = _transformed(stage, source.name, records, str(cli.home))
    if cli.form == "json":
        told = [json.loads(RecordFields(0, record).line(name)) for record in made]
        cli.show({"schema": "hw.records/1", "records": told}, lambda *_: [])
    else:
        numbered = [(0, record._replace(offset=number)) for number, record in enumerate(made)]
        print_records(cli, name, numbered, raw=False)
    sys.stdout.flush()
    cli.message(f"{many(len(found), 'record')} of {source.name} became {len(made)}; nothing was written")
    for reason in failed[:3]:
        cli.message(f"would be a dead letter: {reason}", "yellow")


def _stage(cli: CliContext, name: str) -> StageSpec:
    """The stage as it is applied."""
    units = cli.client().config(everything=True)["spec"]["units"]
    found = {full: one["stage"] for full, one in units.items() if one.get("stage")}
    full = name if "/" in name else f"main/{name}"
    if full not in found:
        known = ", ".join(short(one) for one in sorted(found)) or "none"
        raise NotFound(f"cannot find the stage {name}", hint=f"there are: {known}")
    return msgspec.convert(found[full], StageSpec)


def _transformed(
    stage: StageSpec, topic: str, found: list[tuple[int, Record]], home: str
) -> tuple[list[Record], list[str]]:
    if not stage.window_s:
        result = transform_of(stage, home).apply(topic, 0, [record for _, record in found])
        return result.records, list(result.failed.values())
    query, length_ms = WindowQuery(stage.sql), round(stage.window_s * 1000)
    windows = {record.timestamp_ms - record.timestamp_ms % length_ms for _, record in found}
    for _, record in found:
        query.add(record.timestamp_ms - record.timestamp_ms % length_ms, record)
    return [record for window in sorted(windows) for record in query.close(window, window)[0]], []
