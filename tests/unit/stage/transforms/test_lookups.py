"""Joins with CSV files and SQLite tables. tests/faults/stage/test_stateful.py covers topics and PostgreSQL."""

import json
import sqlite3
from contextlib import closing

import pytest

from headworks.errors import Conflict, Unavailable
from headworks.model.stage.specs import StageSpec
from headworks.records.sql.statements import stage_query_problem
from headworks.stage.assemble import transform_of
from headworks.stage.transforms import lookup_sources, lookups
from headworks.streams.log.record_batch import Record

JOIN = "select sites.site from records left join sites using (meter)"


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setattr(lookup_sources, "STABLE_S", 0.0)
    monkeypatch.setattr(lookups, "TIME_FRACTION", float("inf"))
    return tmp_path / "sites.csv"


def joiner(address, sql=JOIN):
    assert stage_query_problem(sql, ["sites"]) is None
    transform = transform_of(StageSpec("a", ("b",), sql, lookups={"sites": address}), "")

    def join(**fields):
        result = transform.apply("a", 0, [Record(b"17", json.dumps(fields).encode(), (), 1)])
        assert not result.failed
        return [json.loads(record.value) for record in result.records]

    join.transform = transform
    return join


def test_a_spreadsheet_keeps_its_types(file):
    file.write_bytes("Meter;Site;Zip;Price;On\r\n17;Köln ;01067;2,0;TRUE\r\n".encode("cp1252"))
    sql = 'select site as site, zip as zip, 1 / price as x, "on" as "on" from records join sites on meter = key'
    (row,) = joiner(f"csv:{file}?encoding=windows-1252", sql)()
    assert row == {"site": "Köln", "zip": "01067", "x": 0.5, "on": True} and row["on"] is True


@pytest.mark.parametrize("options", ["", "?string=meter"])
def test_lookups_match_numbers_with_numeric_strings(file, options):
    file.write_text("meter,site\n17,North\n")
    join = joiner(f"csv:{file}{options}")
    assert join(meter=17) == join(meter="17") == [{"site": "North"}]
    assert join(meter=18) == join() == [{"site": None}]


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (None, "No such file"),
        ("", "empty"),
        ("meter,site\n", "no rows"),
        ("meter,site\n1,a\n1,a\n1,a\n2\n", "expected 2 fields"),
        ("meter,place\n1,a\n", "no such column: sites.site"),
        ("id,site\n1,a\n", "meter"),
    ],
)
def test_the_stage_waits_for_a_usable_file(file, content, problem):
    file.write_text("meter,site\n1,North\n")
    join = joiner(f"csv:{file}?every=0s")
    assert join(meter=1) == [{"site": "North"}]
    file.unlink() if content is None else file.write_text(content)
    for _ in range(2):
        with pytest.raises((Unavailable, Conflict), match=problem):
            join(meter=1)
    file.write_text("site,meter\nSouth-East,1\n")
    assert join(meter=1) == [{"site": "South-East"}]


def test_an_empty_table_can_be_allowed(file):
    with closing(sqlite3.connect(file, isolation_level=None)) as database:
        database.execute("create table blocked(meter integer)")
        sql = "select * from records where meter not in (select meter from sites)"
        join = joiner(f"sqlite:{file}?table=blocked&empty=allow&every=0s", sql)
        assert join(meter=1) == [{"meter": 1}]
        database.execute("insert into blocked values (1)")
        assert join(meter=1) == []


@pytest.mark.parametrize("sql", [JOIN, "select site, previous.time from records join sites on sites.meter = key"])
def test_a_join_does_not_scan_the_table(file, sql):
    file.write_text("meter,site\n" + "".join(f"{number},s{number}\n" for number in range(5000)))
    join, steps = joiner(f"csv:{file}?every=1h", sql), []
    join(meter=17)
    join.transform._query._database.set_progress_handler(lambda: steps.append(1), 1)
    assert join(meter=17)[0]["site"] == "s17" and 0 < len(steps) < 500


@pytest.mark.parametrize(
    ("join", "warning"),
    [
        ("on records.time >= sites.since", "unixepoch(sites.since)"),
        ("on time > due", "unixepoch(due)"),
        ("on 2 * sites.since", "used as a number"),
        ("using (room)", "1.10 matches 1.1"),
        ("on sites.room = key", "1.10 matches 1.1"),
        ("on time >= unixepoch(since)", None),
    ],
)
def test_a_join_that_would_mismatch_is_reported(file, join, warning):
    file.write_text("room,since\n1.10,2026-01-01\n")
    run = joiner(f"csv:{file}", f"select since from records left join sites {join}")
    run(due="2026-01-01")
    assert warning in run.transform.warning if warning else not run.transform.warning
