"""The list of units is filtered, counted and sorted by the server: for `curl`, and for the pages of the console."""

from typing import Any

import pytest

from headworks.console.changes import KnownUnit
from headworks.console.shown_rows import RowsQuery, ShownRows
from headworks.errors import Refused
from headworks.model.supervision.unit_list import ListedUnit, UnitQuery, UnitShape, select


def unit(name: str, found: str = "ready", **more: Any) -> UnitShape:
    """An instance as the API shows it."""
    given = {"kind": "service", "wanted": "up", "pid": 7, "ready": found == "ready", "restarts": 0, "reason": ""}
    fields = {"run": f"main/{name}#1", "started_at": 1.0, "version": "", "exit": None, "since_at": 1.0, "ok": True}
    return UnitShape(**{"app": "main", "name": name, "instance": None, "found": found, **given, **fields, **more})


UNITS = [
    unit("web", restarts=3, rss_bytes=5),
    unit("db", "backoff", pid=None, ok=False, reason="exit 3", restarts=9),
    unit("alarm", "waiting", pid=None, ok=False, reason="needs main/db ready"),
    unit("report", "inactive", kind="task", wanted="down", pid=None, description="Sums of the day"),
    unit("pump", instance=10),
    unit("pump", instance=9),
]


def names(**query: Any) -> list[str]:
    """The units of this query, without their app."""
    return [entry.name.removeprefix("main/") for entry in select(map(ListedUnit, UNITS), UnitQuery(**query))[0]]


@pytest.mark.parametrize(
    ("query", "found"),
    [
        ({}, ["alarm", "db", "pump.9", "pump.10", "report", "web"]),
        ({"filter": "DB"}, ["alarm", "db"]),  # its dependents mention it
        ({"filter": "main/db"}, ["alarm", "db"]),
        ({"filter": "main"}, []),  # the app `main` is implied
        ({"filter": "sums of"}, ["report"]),
        ({"show": "problems"}, ["alarm", "db"]),
        ({"show": "waiting"}, ["alarm"]),
        ({"show": "tasks"}, ["report"]),
        ({"show": "restarted", "sort": "-restarts"}, ["db", "web"]),
        ({"sort": "state"}, ["db", "alarm", "pump.9", "pump.10", "web", "report"]),
        ({"sort": "-name", "show": "running"}, ["web", "pump.10", "pump.9"]),
    ],
)
def test_queries_filter_and_sort_units(query: dict[str, str], found: list[str]) -> None:
    assert names(**query) == found


def test_counts_reflect_the_filter() -> None:
    counts = select(map(ListedUnit, UNITS), UnitQuery("db", "tasks"))[1]
    assert (counts["all"], counts["problems"], counts["tasks"]) == (2, 2, 0)


def test_an_unknown_sort_order_is_refused_with_the_valid_choices() -> None:
    with pytest.raises(Refused, match="size") as refused:
        UnitQuery(sort="-size").check()
    assert "restarts" in refused.value.hint


def rows(shown: ShownRows, units: dict[str, KnownUnit]) -> tuple[list[str], list[str]] | None:
    """The rows of the next message, and those of them that are sent."""
    message = shown.changes(units.values())
    if message is None:
        return None
    sent = [bytes(row).split(b'"id":"main/')[1].rstrip(b'"}').decode() for row in message["units"]]
    return [name.removeprefix("main/") for name in message["names"]], sent


def test_a_tab_receives_only_changed_visible_rows() -> None:
    units = {
        entry.full_name: KnownUnit(entry) for entry in (unit(f"u{number}", restarts=number) for number in range(9))
    }
    shown = ShownRows()
    shown.show(RowsQuery(sort="-restarts", limit=3))
    assert rows(shown, units) == (["u8", "u7", "u6"], ["u8", "u7", "u6"])
    units["main/u2"] = KnownUnit(unit("u2", "backoff", restarts=2))
    assert rows(shown, units) is None  # it is not on the screen
    units["main/u7"] = KnownUnit(unit("u7", "backoff", restarts=99))
    assert rows(shown, units) == (["u8", "u7", "u6"], ["u7"])  # it keeps its place while the user reads
    shown.show(RowsQuery(sort="-restarts", offset=2, limit=3))
    assert rows(shown, units) == (["u6", "u5", "u4"], ["u5", "u4"])
    shown.show(RowsQuery(filter="u7", offset=2, limit=3))
    assert rows(shown, units) == (["u7"], ["u7"])
    del units["main/u7"]
    assert rows(shown, units) == ([], [])
