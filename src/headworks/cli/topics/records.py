"""`hw topic tail` and `hw topic produce`. Called by `cli/commands/topic.py`."""

import codecs
import json
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import tzinfo
from fnmatch import fnmatchcase
from io import BufferedReader
from itertools import islice
from typing import Any, cast

from headworks.cli.broken_pipe import check_output, until_output_closes
from headworks.cli.context import CliContext, print_lines
from headworks.cli.text import Display, cut
from headworks.client.responses import Topics
from headworks.errors import NotFound, Refused
from headworks.foundation.control_characters import escape_controls, escape_json_controls, one_line
from headworks.foundation.sizes import pluralize
from headworks.model.scheduling.predicate import parse
from headworks.operations.platform_zone import zone_of
from headworks.operations.times import clock
from headworks.operations.topics.as_read import TopicReader
from headworks.operations.topics.positions import tail_range
from headworks.operations.topics.record_releases import RecordRelease, RecordReleases
from headworks.operations.topics.records import (
    WAIT_MS,
    follow_records,
    last_records,
    newest,
    parse_headers,
    writable_topic,
)
from headworks.records.conversion import ReadRecords
from headworks.records.record_fields import RecordFields
from headworks.stage.dead_letters import DeadLetters
from headworks.streams.client import dead_letters
from headworks.streams.client.consumer import instance_of_run
from headworks.streams.client.interface import START, KafkaClient
from headworks.streams.client.topic_lookup import partitions_of
from headworks.streams.log.record_batch import BATCH_BYTES_MAX, Record, header_text

NEWEST, READ_BYTES_MAX = 10, 1 << 16
JSON_LINES_HINT = "each line becomes a record; use `jq -c '.[]'` to print one array element per line"
Test = Callable[[int, Record], bool]


@dataclass(frozen=True)
class RecordFilter:
    """The options of `tail` that select records."""

    follow: bool
    limit: int | None
    start: str | None
    until: str | None
    partition: int | None
    key: str | None
    headers: tuple[str, ...]
    where: str | None
    group: str | None
    converted: bool
    raw: bool

    @property
    def test(self) -> Test | None:
        """The predicate for records, or None if there is no filter."""
        if self.key is None and not self.headers and not self.where:
            return None
        try:
            where = parse(self.where) if self.where else None
        except ValueError as error:
            raise Refused(f"cannot parse --where: {error}") from error
        pairs = parse_headers(self.headers)

        def test(partition: int, record: Record) -> bool:
            facts = RecordFields(partition, record)
            if self.key is not None and (record.key is None or not fnmatchcase(str(facts.get("key")), self.key)):
                return False
            if any((name, value) not in record.headers for name, value in pairs):
                return False
            return where is None or bool(where(facts))

        return test


def show_records(
    cli: CliContext, cluster: KafkaClient, name: str, choice: RecordFilter, *, topics_info: Topics
) -> None:
    """Print the selected records, and then new ones if `follow` is set."""
    if choice.until is not None and (choice.follow or choice.group):
        other = "--follow" if choice.follow else "--group"
        raise Refused(f"cannot use --until with {other}", hint="use --until only to read a range of existing records")
    zone = zone_of(cli.client())
    if choice.group:
        _read_as_member(cli, cluster, name, choice, topics_info=topics_info, zone=zone.rules)
        return
    partitions = [item for item in partitions_of(cluster, name) if choice.partition in (None, item[1])]
    if not partitions:
        raise NotFound(f"cannot find partition {choice.partition} of {name}")
    test = choice.test
    starts, ends, times_ms = tail_range(cluster, partitions, choice.start, choice.until, zone)
    reader = TopicReader(cli.client(), name, topics_info) if choice.converted else None

    def chosen(selected: Iterable[tuple[int, Record]]) -> Iterator[tuple[int, Record]]:
        selected = (item for item in selected if item[1].timestamp_ms in times_ms)
        if reader is not None:
            selected = reader.convert_all(selected, lambda reason: cli.message(reason, "yellow"))
        return (item for item in selected if test is None or test(*item))

    if choice.start is None:
        count = choice.limit or NEWEST
        if test:
            read: Iterable[tuple[int, Record]] = follow_records(cluster, starts, ends)
        else:
            read = last_records(cluster, ends, count, lambda record: record.timestamp_ms not in times_ms)
        selected: Iterable[tuple[int, Record]] = newest(chosen(read), count)
    else:
        selected = islice(chosen(follow_records(cluster, starts, None if choice.follow else ends)), choice.limit)
    releases = RecordReleases(cluster, name)
    if cli.form == "json" and not choice.follow:
        records = [json.loads(_json_line(name, *item, releases.of(*item))) for item in selected]
        cli.show({"schema": "hw.records/1", "records": records}, lambda *_: [])
        return
    with until_output_closes():
        print_records(cli, name, selected, choice.raw, zone.rules, releases=releases)
        if choice.follow and choice.start is None:
            later = chosen(follow_records(cluster, dict(ends), None))
            print_records(cli, name, later, choice.raw, zone.rules, releases=releases)


def _read_as_member(
    cli: CliContext, cluster: KafkaClient, name: str, choice: RecordFilter, *, topics_info: Topics, zone: tzinfo | None
) -> None:
    """Print the group's unread records. Offsets are committed only for records that have been handled."""
    group = str(choice.group)
    if choice.start is not None or choice.partition is not None:
        raise Refused(
            "cannot choose a read position with --group", hint="use `hw topic reset` to change the group's offsets"
        )
    partitions_of(cluster, name)
    test, remaining = choice.test, choice.limit or sys.maxsize
    reader, dead = TopicReader(cli.client(), name, topics_info), DeadLetters(cluster, group)
    with (
        cluster.another(cluster.patience_s) as other,
        cluster.consumer(group, [name], START, instance_of_run(group)) as member,
    ):
        releases = RecordReleases(other, name)
        while remaining:
            received = False
            for _, partition, fetched in member.read(WAIT_MS):
                received = True
                if (written := dead_letters.for_group(fetched, name, group)) is None:
                    continue
                try:
                    record = reader.convert(written)
                except Refused as error:
                    dead.add(name, partition, [(written, error.message)])
                    cli.message(f"record {written.offset} of {name} was dead-lettered: {error.message}", "yellow")
                    continue
                if test is None or test(partition, record):
                    print_records(cli, name, [(partition, record)], choice.raw, zone, releases=releases)
                    remaining -= 1
                if not remaining:
                    member.places[name, partition] = record.offset + 1
                    break
            member.commit()
            check_output()  # only here, so that everything printed is committed
            if not received and not choice.follow:
                return


def print_records(
    cli: CliContext,
    name: str,
    records: Iterable[tuple[int, Record]],
    raw: bool,
    zone: tzinfo | None = None,
    *,
    releases: RecordReleases | None = None,
) -> None:
    """Print (partition, record) pairs in the requested format."""
    display = cli.display()
    for partition, record in records:
        if raw:
            sys.stdout.buffer.write((record.value or b"") + b"\n")
            sys.stdout.buffer.flush()
            continue
        release = releases.of(partition, record) if releases else None
        if cli.form in ("json", "jsonl"):
            print_lines([escape_json_controls(_json_line(name, partition, record, release).decode())])
        else:
            print_lines([line_of(partition, record, display, zone, release)])
            reason = header_text(record, f"{dead_letters.DEAD_HEADER}reason")
            if reason and name.endswith(dead_letters.DEAD):
                cli.message(f"  error: {escape_controls(one_line(reason))}")


def _json_line(topic: str, partition: int, record: Record, release: RecordRelease | None) -> bytes:
    return RecordFields(partition, record).line(topic, **({"release": release._asdict()} if release else {}))


def line_of(
    partition: int, record: Record, display: Display, zone: tzinfo | None = None, release: RecordRelease | None = None
) -> str:
    """Format a record as one human-readable line."""
    value = "(deleted)" if record.value is None else _data_text(record.value, display)
    key = "" if record.key is None else display.paint(_data_text(record.key, display), "cyan") + "  "
    at = f"{partition}@{record.offset}".ljust(8)
    if release is not None:
        at += escape_controls(f"  [{release.app} {release.name}{', rolled back' * release.rejected}]")
    timestamp = clock(record.timestamp_ms / 1000, now=display.now, zone=zone)
    return cut(f"{display.paint(f'{timestamp}  {at}', 'dim')}  {key}{value}".replace("\n", "\\n"), display.width)


def _data_text(data: bytes, display: Display) -> str:
    """Decode data for printing: verbatim in a pipe, with control characters escaped on a terminal."""
    text = data.decode("utf-8", "surrogateescape")
    return text if display.width is None else escape_controls(text)


# --- writing


def write_records(
    cli: CliContext,
    cluster: KafkaClient,
    name: str,
    values: Iterable[str],
    choice: Mapping[str, Any],
    *,
    topics_info: Topics,
) -> None:
    """Write the given values, or the lines of stdin as they arrive."""
    separator = (choice["key_separator"] or "").replace("\\t", "\t").encode("utf-8", "surrogateescape")
    if choice["key_separator"] is not None and (choice["key"] is not None or not separator):
        raise Refused("cannot use this --key-separator", hint="use a non-empty separator and omit --key")

    spec = writable_topic(cluster, name, topics_info)
    key = None if choice["key"] is None else choice["key"].encode("utf-8", "surrogateescape")
    headers, writer, count = parse_headers(choice["headers"]), cluster.producer(), 0
    readers = ReadRecords()
    given = [value.encode("utf-8", "surrogateescape") for value in values]
    holds_json = not given and spec is not None and spec.schema is not None  # if so, skip blank lines
    line = 0
    for batch in [given] if given else lines_of(cast(BufferedReader, sys.stdin.buffer)):
        numbered = [item for item in enumerate(batch, line + 1) if not holds_json or item[1].strip()]
        pairs = [(key, value) for _, value in numbered]
        if separator:
            progress = f"; {pluralize(count, 'earlier record')} written" if count else ""
            pairs = [_with_key(value, separator, "" if given else f" (line {at})", progress) for at, value in numbered]
        records = [dead_letters.with_provenance(Record(key, value, headers), "hw", spec) for key, value in pairs]
        for (at, _), record in zip(numbered, records, strict=True):
            if fault := readers.usable(record, spec)[1]:
                progress = f"; {pluralize(count, 'earlier record')} written" if count else ""
                shown = escape_controls((record.value or b"").decode("utf-8", "replace"))[:200]
                where_from = "" if given else f" (line {at})"
                hint = JSON_LINES_HINT if _opens_json(record.value) else ""
                raise Refused(f"cannot write `{shown}`{where_from} to {name}: {fault}{progress}", hint=hint)
        if not given and not line and _opens_json(batch[0]):
            cli.message(f"the input looks like multi-line JSON, but {JSON_LINES_HINT}", "yellow")
        if records:
            writer.append(name, records, choice["partition"])
        line += len(batch)
        count += len(records)
    cli.message(f"{pluralize(count, 'record')} written to {name}")


def _with_key(value: bytes, separator: bytes, where: str, progress: str) -> tuple[bytes, bytes]:
    """Split a line into key and value. A line without a key is rejected, since it would land in another partition."""
    key, has_key, rest = value.partition(separator)
    if not has_key:
        shown, sign = (escape_controls(data.decode("utf-8", "replace"))[:200] for data in (value, separator))
        raise Refused(
            f"cannot write `{shown}`{where}: the key separator `{sign}` is missing{progress}",
            hint="put the separator between the key and the value",
        )
    return key, rest


def _opens_json(value: bytes | None) -> bool:
    """Whether a line consists only of the opening bracket of a JSON array or object."""
    return (value or b"").strip() in (b"[", b"{")


def lines_of(source: BufferedReader) -> Iterator[list[bytes]]:
    """Yield the available lines in batches, without a leading BOM or trailing carriage returns."""
    partial_line, count = bytearray(), 0
    while data := source.read1(READ_BYTES_MAX):
        continuation, *others = data.split(b"\n")
        partial_line += continuation
        if len(partial_line) > BATCH_BYTES_MAX:
            message = f"cannot read line {count + 1} of stdin: it is longer than {BATCH_BYTES_MAX >> 20} MiB"
            raise Refused(message, hint="each line becomes one record; any earlier lines were written")
        if others:
            yield _without_marks([bytes(partial_line), *others[:-1]], not count)
            partial_line, count = bytearray(others[-1]), count + len(others)
    if partial_line:
        yield _without_marks([bytes(partial_line)], not count)


def _without_marks(lines: list[bytes], is_first: bool) -> list[bytes]:
    if is_first and lines[0].startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise Refused(
            "cannot read stdin: it is encoded as UTF-16",
            hint="save it as UTF-8; in PowerShell: `| Out-File -Encoding utf8 FILE`",
        )
    if is_first:
        lines[0] = lines[0].removeprefix(codecs.BOM_UTF8)
    return [line.removesuffix(b"\r") for line in lines]
