"""Windows, archives and rules have the same results whether they read records by column or one by one."""

import sys
import weakref
from collections.abc import Callable
from functools import partial
from itertools import chain
from random import Random
from typing import Any

import pyarrow as pa
import pytest

from headworks.history.files import column_values, original_files, parquet_columns
from headworks.history.files.parquet_columns import Columns
from headworks.model.records.field_types import FieldType, coerce
from headworks.records import record_groups, record_runs
from headworks.records.frames import Frame
from headworks.records.packed_records import pack_records, unpack_records
from headworks.records.record_groups import RecordGroup
from headworks.records.record_runs import runs_of
from headworks.records.sql import results, rows, window_query
from headworks.records.sql.aggregates import Aggregates
from headworks.records.sql.statements import columns_of
from headworks.records.sql.window_query import WindowQuery
from headworks.records.typed_records import decode_columns, decode_fields
from headworks.streams.log.record_batch import Record
from support.record_batches import WINDOW_QUERIES, batch
from support.sizes import FIRST_SEED, size

TIME_MS = 1_800_000_000_000
ROUNDS = size("RECORD_RUN_ROUNDS", 12)


def records_of(chance: Random) -> list[Record]:
    return [
        Record(
            None if key is None else key.encode(),
            None if value is None else value.encode(),
            tuple((name, text.encode()) for name, text in headers),
            TIME_MS + after_ms,
        )
        for key, value, headers, after_ms in batch(chance)
    ]


def compare_paths(monkeypatch: pytest.MonkeyPatch, outcome_of: Callable[[Random], Any], rounds: int) -> int:
    """Returns the number of runs that were decoded by column."""
    decoded = []

    def counting(*arguments: Any) -> list[list[Any]] | None:
        decoded.append(columns := decode_columns(*arguments))
        return columns

    monkeypatch.setattr(rows, "decode_columns", counting)
    monkeypatch.setattr(column_values, "decode_columns", counting)
    monkeypatch.setattr(column_values, "GAP_RECORDS_MIN", 10)
    monkeypatch.setattr(window_query, "INSERT_STATEMENT_ROWS", (7, 1))
    for seed in range(FIRST_SEED, FIRST_SEED + rounds):
        by_column = outcome_of(Random(seed))
        with monkeypatch.context() as patch:
            patch.setattr(window_query, "RUN_RECORDS_MIN", sys.maxsize)
            patch.setattr(column_values, "RUN_RECORDS_MIN", sys.maxsize)
            patch.setattr(results, "RUN_RECORDS_MIN", sys.maxsize)
            patch.setattr(window_query, "INSERT_STATEMENT_ROWS", (1,))
            patch.setattr(parquet_columns, "_timestamps", each_timestamp)
            assert by_column == outcome_of(Random(seed)), f"TEST_SEED={seed}"
    return sum(columns is not None for columns in decoded)


def each_timestamp(texts: list[str | None], field_type: FieldType) -> pa.Array:
    return pa.array([coerce(text, field_type) for text in texts], parquet_columns.arrow_type_of(field_type))


@pytest.mark.parametrize("sql", WINDOW_QUERIES)
def test_windows_have_the_results_of_the_row_path(sql: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def outcome_of(chance: Random) -> list[Any]:
        query = WindowQuery(sql)
        windows = [(query.run(enumerate(records_of(chance)), TIME_MS), query.filtered) for _ in range(3)]
        is_truncated = len(query.warnings) >= rows.WARNINGS_MAX  # a run is checked column by column
        return [windows, is_truncated or sorted(query.warnings)]

    runs = compare_paths(monkeypatch, outcome_of, ROUNDS)
    assert runs or sql == "select * from records"


def test_archives_have_the_tables_of_the_row_path(monkeypatch: pytest.MonkeyPatch) -> None:
    def outcome_of(chance: Random) -> list[Any]:
        columns = Columns(pa.schema([]))
        tables = [columns.table(records_of(chance)) for _ in range(3)]
        contents = [(table.schema.serialize().to_pybytes(), repr(table.to_pydict())) for table in tables]
        return [contents, columns.placeholders, columns.mixed, columns.separated]

    assert compare_paths(monkeypatch, outcome_of, 3 * ROUNDS)


def test_groups_have_the_fields_of_the_row_path(monkeypatch: pytest.MonkeyPatch) -> None:
    def rows_of(records: list[Record]) -> list[Any]:
        groups = record_groups.grouped(records)
        assert all(list(group.indexes) == sorted(group.indexes) for group in groups)
        return sorted(
            (index, record, group.header, group.fields and fields_of(group, number))
            for group in groups
            for number, (index, record) in enumerate(zip(group.indexes, group.records, strict=True))
        )

    def fields_of(group: record_groups.RecordGroup, number: int) -> dict[str, str]:
        pairs = zip(columns_of(group.fields), group.fields.values(), strict=True)
        return {column: repr(values[number]) for column, values in pairs}

    for seed in range(FIRST_SEED, FIRST_SEED + 10 * ROUNDS):
        by_column = rows_of(records := records_of(Random(seed)))
        with monkeypatch.context() as patch:
            patch.setattr(record_groups, "RUN_RECORDS_MIN", sys.maxsize)
            assert by_column == rows_of(records), f"TEST_SEED={seed}"


def test_fractions_keep_every_digit_when_decoded_by_column() -> None:
    chance = Random(FIRST_SEED)

    def literal() -> str:
        digits = str(chance.randrange(10 ** chance.choice((3, 14, 15, 16, 17, 25))))
        point = chance.randint(1, len(digits))
        exponent = chance.choice(("", "", "", "e5", "E-99", "e-310", "E-0330", "e+280"))
        spelt = f"{digits[:point]}.{digits[point:]}".removesuffix(".") + exponent
        return chance.choice((spelt, spelt, repr(chance.random()), f"[{spelt}]"))

    for _ in range(200 * ROUNDS):
        values = [b'{"a":%s%s}' % (chance.choice((b"", b"", b" ")), literal().encode()) for _ in range(2)]
        expected = [decode_fields(value)["a"] for value in values]
        assert repr(decode_columns(values, {"a": 0}, ["a"])) == repr([expected]), values


def test_row_groups_do_not_depend_on_the_batches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(original_files, "GROUP_RECORDS_MAX", 20)
    monkeypatch.setattr(original_files, "GROUP_BYTES_MAX", 600)
    for seed in range(FIRST_SEED, FIRST_SEED + ROUNDS):
        chance, singly, together = Random(seed), original_files.RecordBuffer(), original_files.RecordBuffer()
        batches = [records_of(chance) for _ in range(3)]
        for records in batches:
            assert unpack_records(pack_records(records)) == records
            together.add(records)
            for record in records:
                singly.add([record])
        assert list(together.groups()) == list(singly.groups()), f"TEST_SEED={seed}"
        assert list(chain(*together.groups())) == list(chain(*batches))


def test_runs_keep_the_order_and_have_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(record_runs, "RUN_RECORDS_MAX", 2)
    records = [Record(headers=(("h", bytes([header])),), offset=offset) for offset, header in enumerate(b"aaaba")]
    assert [[record.offset for record in run] for run in runs_of(records)] == [[0, 1], [2], [3], [4]]


def test_columns_and_rows_are_the_same_records() -> None:
    chance = Random(0)
    for _ in range(50):
        records = [record._replace(offset=number) for number, record in enumerate(records_of(chance))]
        cut_at = chance.randint(0, len(records))
        packed = unpack_records(pack_records(records[cut_at:]))
        frame = Frame.joined([records[:cut_at], [], packed])
        indexes = sorted(chance.sample(range(len(records)), chance.randint(0, len(records))))
        assert [frame[index] for index in indexes] == [records[index] for index in indexes]
        assert Frame.joined([records[:cut_at], packed])[3:-2] == records[3:-2]
        assert frame.numbered(7) == [record._replace(offset=record.offset + 7) for record in records]
        part, expected = frame.part(indexes), [records[index] for index in indexes]
        assert part == expected
        assert fields_by_index(part.groups) == fields_by_index(Frame(expected).groups)


def fields_by_index(groups: list[RecordGroup]) -> dict[int, tuple[Record, object]]:
    return {
        index: (
            group.records[number],
            group.fields and {name: repr(group.fields[name][number]) for name in group.fields},
        )
        for group in groups
        for number, index in enumerate(group.indexes)
    }


def test_a_frame_is_freed_without_a_collection() -> None:
    frame = Frame.of(unpack_records(pack_records([Record(b"k%d" % n, b'{"v": 1}', (), 1, n) for n in range(20)])))
    frame.once("part", partial(frame.part, [1, 2]))
    alive = weakref.ref(frame)
    del frame
    assert alive() is None


@pytest.mark.parametrize(
    "sql",
    [
        "select max(coalesce(a, b)) as m, sum(a * 2) as s from records",
        "select max(a) as m, '/**/)' as t from records",
        "select max(a) as m from (select a || '' as a from records)",
        "select max(key) as m, avg(b) as s from records",
    ],
)
@pytest.mark.parametrize("last", [b'{"a": 9, "b": null}', b'{"a": null, "b": "1200"}', b'{"a": "nan", "b": 2}'])
def test_aggregates_convert_strings_whenever_there_are_any(
    sql: str, last: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    records = [Record(b"%d" % number, b'{"a": %d, "b": 1.5}' % number, (), TIME_MS) for number in range(20)]
    records.append(Record(b"9", last, (), TIME_MS))
    results = WindowQuery(sql).run(enumerate(records), TIME_MS)
    monkeypatch.setattr(Aggregates, "without_conversions", lambda _, statement, __: statement)
    assert results == WindowQuery(sql).run(enumerate(records), TIME_MS) and results[0]
