"""A table target applies captured records without losing rows that it cannot replace."""

import json
import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing, nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.connector_api.claims import Claim, digest
from headworks.connector_api.registry import SOURCES, TARGETS, parse_address
from headworks.connectors.postgresql.runtime.capture_records import RecordEncoder, as_last
from headworks.connectors.postgresql.runtime.captured_tables import CapturedColumn, CapturedTable, CapturedTables
from headworks.errors import Conflict, Refused, Unavailable
from headworks.model.records.field_types import INT64, TEXT, FieldType
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.records.captured_changes import TABLE_HEADER, CapturedChange, Operation, change_of, with_change
from headworks.records.truncation import truncate_marker
from headworks.records.typed_records import types_header
from headworks.stage.capture.change_relay import ChangeRelay
from headworks.stage.transforms.transform import Sql
from headworks.streams.log.record_batch import Record
from support.routes import target_at


def captured(op: Operation, number: int = 0, table: str = "", **fields: Any) -> Record:
    fields = {name: value for name, value in ({"id": number} | fields).items() if value is not None}
    headers = types_header({name: INT64 if type(value) is int else TEXT for name, value in fields.items()})
    record = Record(b"%d" % number, None if op in ("delete", "end") else json.dumps(fields).encode())
    if op in ("begin", "truncate"):
        record = truncate_marker(["id"], 0, 0)
    headers += ((TABLE_HEADER, table.encode()),) if table else ()
    return with_change(record._replace(headers=record.headers + headers), CapturedChange(op, ("id",), op == "end"))


class File:
    """An SQLite target."""

    def __init__(self, path: Path, stack: ExitStack) -> None:
        self.path, self.stack, self.incidents = path, stack, list[str]()

    def open(self, options: str = "table=r&upsert=id", stage: str = "one") -> None:
        self.stack.close()
        self.target = target_at(f"sqlite:{self.path}?{options}", f"main.{stage}.to.r", report=self.incidents.append)
        self.stack.callback(self.target.close)
        self.target.open("t", [0])

    def write(self, *records: Record) -> None:
        self.target.write(records, {0: Position(self.target.written.get(0, Position(0)).offset + 1)})

    def column(self, statement: str = "select id from r order by 1") -> list[Any]:
        with closing(sqlite3.connect(self.path, isolation_level=None)) as connection:
            return [row[0] for row in connection.execute(statement)]


@pytest.fixture
def file(tmp_path: Path) -> Iterator[File]:
    with ExitStack() as stack:
        file = File(tmp_path / "replica.db", stack)
        file.open()
        yield file


def test_a_snapshot_survives_a_restart_and_appears_at_once(file: File, monkeypatch: pytest.MonkeyPatch) -> None:
    file.write(captured("insert", 1, zip=1))
    file.column("create index by_zip on r (zip)")
    file.write(captured("begin"), captured("snapshot", 9), captured("begin"), captured("snapshot", 2, zip="02"))
    file.open()
    assert (file.column(), file.target.warning) == ([1], "")
    monkeypatch.setattr("headworks.stage.databases.snapshot_spool.STALLED_S", -1.0)
    assert "has its old rows" in file.target.warning
    file.write(as_last(captured("snapshot", 3, zip="03")), captured("insert", 4, zip="04"))
    assert file.column("select zip from r") == ["02", "03", "04"]
    assert file.column("select name from pragma_index_list('r')") == ["by_zip"]
    assert not file.incidents and not file.target.warning
    file.write(as_last(captured("begin")))
    assert not file.column()


def test_a_snapshot_without_its_end_deletes_nothing(file: File) -> None:
    file.write(captured("insert", 1), captured("begin"), captured("snapshot", 2), captured("insert", 3))
    assert file.column() == [1, 2, 3]
    assert "missed the end" in file.incidents[0]


@pytest.mark.parametrize("marker", [captured("truncate"), truncate_marker(["id"], 0, 0)], ids=["current", "0.3.0"])
def test_truncate_deletes_at_once(file: File, marker: Record) -> None:
    file.write(captured("insert", 1), marker)
    assert not file.column() and not file.incidents


def test_a_row_without_headers_does_not_end_a_snapshot(file: File) -> None:
    file.write(captured("insert", 1), captured("begin"), captured("snapshot", 2)._replace(headers=()))
    assert file.column() == [1]
    file.write(captured("snapshot", 0), captured("end"))
    assert file.column() == [0, 2]


def test_a_longer_source_key_waits_for_a_new_upsert_key(file: File) -> None:
    key = ("tenant", "id")
    rows = [with_change(captured("snapshot", 1, tenant=tenant), CapturedChange("snapshot", key)) for tenant in (1, 2)]
    snapshot = (with_change(truncate_marker(key, 0, 0), CapturedChange("begin", key)), rows[0], as_last(rows[1]))
    file.write(captured("insert", 1))
    with pytest.raises(Conflict, match=r"rows may be merged.*`upsert=tenant,id`"):
        file.write(*snapshot)
    file.open("table=r&upsert=tenant,id")
    file.write(*snapshot)
    assert file.column() == [1, 1]


def test_a_table_that_another_stage_has_claimed_is_not_emptied(file: File) -> None:
    file.write(captured("insert", 1))
    file.column(f"insert into headworks_positions values ('main.one.to.r', -2, 0, '{Claim(target='r').text}', 0)")
    file.open("table=*", "two")
    with pytest.raises(Conflict, match=r"rows from elsewhere.*truncate=true"):
        file.write(captured("truncate", table="r"))


def test_a_stop_interrupts_the_replacement(file: File) -> None:
    file.write(captured("insert", 1), captured("begin"), captured("snapshot", 2))
    file.target._route.stopping.set()
    with pytest.raises(Unavailable, match="stopping"):
        file.write(captured("end"))
    assert file.column() == [1]


def test_a_table_of_the_user_keeps_its_types_and_rows(file: File) -> None:
    file.column("create table r (id integer primary key, zip integer)")
    file.open()
    file.write(captured("begin"), captured("snapshot", 2, zip="02"))
    file.column("insert into r values (1, 1)")
    for option, reason in (("", "rows from elsewhere"), ("&truncate=true", "would convert")):
        file.open(f"table=r&upsert=id{option}")
        with pytest.raises(Conflict, match=reason):
            file.write(captured("end"))
        assert file.column() == [1]


def test_truncate_false_keeps_the_rows_of_a_pending_snapshot(file: File) -> None:
    file.write(captured("insert", 1), captured("begin"), captured("snapshot", 2))
    file.open("table=r&upsert=id&truncate=false")
    file.write(captured("end"), captured("truncate"))
    assert file.column() == [1, 2]


def test_a_key_that_deletes_cannot_follow_is_refused(file: File) -> None:
    with pytest.raises(Conflict, match="a transform changes id"):
        file.write(captured("insert", 1, id=10))
    file.column("create table r (number integer primary key)")
    file.open("table=r&upsert=number")
    renamed = [captured("insert", number)._replace(value=b'{"number": %d}' % number) for number in (1, 2)]
    file.write(*renamed, captured("delete", 1))
    assert file.column("select number from r") == [2]
    with pytest.raises(Conflict, match="cannot find its row"):
        file.write(renamed[0]._replace(key=b"2"))


@pytest.mark.parametrize("ops", [("insert", "delete"), ("delete", "insert")])
@pytest.mark.parametrize("stored", ["a", "A"])
def test_a_delete_by_a_changed_text_key_is_reported(file: File, ops: tuple[Operation, ...], stored: str) -> None:
    file.column("create table r (id text primary key)")
    file.open()
    for op in ops:
        assert not file.incidents
        file.write(captured(op, id=stored)._replace(key=b"a"))
    assert ("a transform changes id" in str(file.incidents)) == (stored == "A")


def relayed(query: str, *records: Record, **settings: Any) -> list[Record]:
    relay = ChangeRelay(StageSpec("in", (), query, **settings), parse_address("sqlite:x?table=*"))
    return relay.apply(partial(Sql(query).apply, "in", 0), records).records


@pytest.mark.parametrize("op", ["delete", "update"])
@pytest.mark.parametrize(
    ("column", "is_key"),
    [
        *((column, False) for column in ("*", "badge", "zip as badge", "id + 1 as badge", "cast(zip as int) badge")),
        *((f"{copy} as badge", True) for copy in ("id", "records.ID", "key", "cast(id as text)", "id || ''")),
    ],
)
def test_a_first_delete_removes_the_right_row_or_waits(file: File, op: Operation, column: str, is_key: bool) -> None:
    file.column("create table r (badge integer primary key)")
    file.column("insert into r values (3), (7)")
    file.open("table=r&upsert=badge")
    records = relayed(f"select {column} from records where zip > 7", captured(op, 3, badge=7, zip=7))
    with nullcontext() if is_key else pytest.raises(Conflict, match="cannot find its row"):
        file.write(*relayed("select * from records", *records))
    assert file.column("select badge from r") == ([7] if is_key else [3, 7])


@pytest.mark.parametrize(("op", "query"), [("delete", ""), ("delete", "true"), ("update", "false")])
@pytest.mark.parametrize("badge", [b"3", b"7"])
def test_a_column_that_equals_the_key_identifies_a_deleted_row(file, op, query, badge):
    file.column("create table r (badge integer primary key)")
    file.column("insert into r values (3), (7)")
    file.open("table=r&upsert=badge")
    columns = [SimpleNamespace(name=name, type=FieldType("int32")) for name in ("id", "badge")]
    encoder = RecordEncoder(columns, ["id"], None, "")
    records = encoder.records([(encoder, op, [b"3", badge], 0, 0, 0)], [0])
    with nullcontext() if badge == b"3" else pytest.raises(Conflict, match="cannot find its row"):
        file.write(*(relayed(f"select badge from records where {query}", *records) if query else records))
    assert file.column("select badge from r") == ([7] if badge == b"3" else [3, 7])


@pytest.mark.parametrize("settings", [{}, {"fields": (("id", "id"),)}], ids=["resolved", "mentioned"])
def test_only_a_column_that_the_table_had_is_lost(file: File, settings: dict[str, Any]) -> None:
    def copy(**fields: Any) -> None:
        records = [captured(op, 1, "r", **fields) for op in ("begin", "snapshot", "end")]
        file.open("table=*")
        file.write(*relayed("select id, 1 as other from records where active or records.other", *records, **settings))

    copy(Active=1, unused=1)
    copy(Active=1)
    with pytest.raises(Conflict, match=r"has no column active\b(?!,)"):
        copy(enabled=1)
    assert file.column() == [1]


def test_an_emptied_replica_accepts_a_lost_column_although_its_backlog_refills_it(file: File) -> None:
    def snapshot(number: int, **fields: int) -> list[Record]:
        records = [captured(op, number, "r", **fields) for op in ("begin", "snapshot", "end")]
        return relayed("select * from records where coalesce(active, enabled)", *records)

    file.open("table=*")
    file.write(*snapshot(1, active=1))
    backlog = [captured("insert", 2, "r", active=1), *snapshot(3, enabled=1)]
    with pytest.raises(Conflict, match="has no column active"):
        file.write(*backlog)
    file.column("delete from r")
    file.open("table=*")
    file.write(*backlog)
    assert file.column() == [3] and "has lost the column active" in file.incidents[0]


def test_a_new_filter_may_use_a_column_that_the_table_never_had(file: File) -> None:
    snapshot = [captured(op, 1, "r") for op in ("begin", "snapshot", "end")]
    file.open("table=*")
    file.write(*snapshot)
    file.write(*relayed("select * from records where active", *snapshot))
    assert not file.column()


def test_a_list_of_tables_is_shown_as_written() -> None:
    assert parse_address("postgresql://db/shop?tables=public.*&capture=changes").shown.endswith("shop?tables=public.*")


def test_a_column_named_key_is_not_the_record_key(file: File) -> None:
    file.open("table=r&upsert=key")
    file.write(captured("insert", 1, key="2"), captured("insert", 2, key="x"), captured("delete", 2, key="x"))
    assert file.column() == [1]


def test_tables_of_different_captures_stay_apart(file: File) -> None:
    with pytest.raises(Conflict, match="receives the changes of other"):
        file.write(captured("delete", 1, "other"))
    file.open("table=*")
    file.write(captured("begin", table="r"), captured("snapshot", 1, "r"), captured("end", table="r"))
    assert file.column("select name from pragma_table_info('r')") == ["id"]
    for table in ("", "main.r", "Headworks_positions"):
        with pytest.raises(Refused):
            file.write(captured("truncate", table=table))
    file.open("table=*", "two")
    file.write(captured("insert", 1, 's"; %'), captured("truncate", table='s"; %'))
    with pytest.raises(Conflict, match="rows from elsewhere"):
        file.write(captured("begin", table="r"))
    assert file.column() == [1]


@pytest.mark.parametrize(
    ("columns", "options", "expected"),
    [
        ("id", "&upsert=id", ["update", "delete", "update", "delete"]),
        ("id", "&upsert=id&truncate=false", ["update", "update", "delete"]),
        ("id, value as key", "&upsert=id", ["update", "update"]),
        ("id", "", ["update", "update"]),
    ],
)
def test_only_a_replica_gets_deletes_for_filtered_updates(columns: str, options: str, expected: list[str]) -> None:
    query = f"select {columns} from records where value > 0"
    relay = ChangeRelay(StageSpec("in", (), query), parse_address(f"sqlite:x?table=r{options}"))
    updates = [captured("update", 1, value=value) for value in (1, 0, 2)]
    records = [captured("insert", 1, value=0), *updates, captured("delete", 1, value=2)]
    outputs = relay.apply(partial(Sql(query).apply, "in", 0), records).records
    key = () if "key" in columns else ("id",)
    assert [(change.op, change.key) for change in filter(None, map(change_of, outputs))] == [
        (op, key) for op in expected
    ]


def test_fingerprints_keep_their_stored_form_and_fit_an_offset() -> None:
    columns = (CapturedColumn("id", INT64, 1, 20, "bigint", False, "700"),)
    table = CapturedTable("t", 5, "public.t", 6, columns, ("id",), (), "701 9", ())
    stored = f"1:{digest('701 9', 'id', '1 20 id')}:{digest('700')}:6"  # by 0.3.0
    assert CapturedTables((table,), is_list=False).fingerprint() == stored
    assert CapturedTables((table,), is_list=False).continues(stored)
    assert len(CapturedTables((table,) * 200, is_list=True).fingerprint()) < 3000


@pytest.mark.parametrize(
    "options",
    [
        "tables=a",
        "table=a&by=id&exclude=b",
        *(f"capture=changes&tables={names}" for names in ("", "a,", "a*", "*.a", "a.b.c")),
    ],
)
def test_invalid_lists_are_refused(options: str) -> None:
    assert SOURCES["postgresql"].problem(parse_address(f"postgresql://db/shop?{options}"))


@pytest.mark.parametrize("options", ["table=*&upsert=id", "table=a&upsert=*,id", "table=a&from_table=b", "tables=a"])
def test_invalid_replicas_are_refused(options: str) -> None:
    assert TARGETS["postgresql"].problem(parse_address(f"postgresql://db/shop?{options}"))
