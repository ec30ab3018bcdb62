"""A search through the output of many instances is paginated, and finds the oldest line."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.errors import Refused
from headworks.host.output import search as module
from headworks.host.output.files import directory_of
from headworks.host.output.lines import Line, pack_lines
from headworks.host.output.pages import page_before, part_query
from headworks.host.output.search import LogSearch, search
from headworks.streams.log.journal import Journal

NAMES = [f"main/u{number}" for number in range(20)]
MARKED = {"main/u3": 1, "main/u7": 2, "main/u19": 8}  # how often the marker is there


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Twenty instances, of which three have a marker in their oldest lines. One has never printed anything."""
    home = tmp_path_factory.mktemp("home")
    for name in NAMES[1:]:
        with Journal.open(directory_of(home, name) / "log") as journal:
            lines = [b"the MARKER %d" % number for number in range(MARKED.get(name, 0))] + [b"a line"] * 50
            journal.append_packed(pack_lines(Line(f"{name}#1", "stdout", 5.0, b""), lines, {}), durable=False)
    return home


def found(home: Path, cursor: str = "") -> LogSearch:
    """The next page of results."""
    return search(home, NAMES, part_query("marker", None, None), cursor=cursor)


def test_all_hits_are_found_with_the_newest_lines_of_each(home: Path) -> None:
    answer = found(home)
    assert [(hit.name, len(hit.lines), hit.more) for hit in answer.hits] == [
        ("main/u19", 5, True), ("main/u3", 1, False), ("main/u7", 2, False),
    ]  # fmt: skip
    assert answer.hits[0].lines[-1].text == "the MARKER 7"
    assert (answer.searched, answer.count, answer.cursor) == (20, 20, "")


def test_a_long_search_continues_where_it_stopped(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "TIME_BUDGET_S", 0.0)
    hits, cursor, parts = list[str](), "", 0
    while parts == 0 or cursor:
        answer = found(home, cursor)
        hits += [hit.name for hit in answer.hits]
        cursor, parts = answer.cursor, parts + 1
    assert (hits, parts) == (["main/u19", "main/u3", "main/u7"], 20)


def test_a_removed_instance_does_not_abort_a_search(home: Path) -> None:
    assert [hit.name for hit in found(home, "main/u20@17").hits] == ["main/u3", "main/u7"]
    with pytest.raises(Refused, match="cursor"):
        found(home, "main/u3@x")


def test_skipped_batches_contain_no_match(tmp_path: Path) -> None:
    """Also in a unit with the name that is searched for, across colours, and in a line that came in two parts."""
    whole, part = Line("main/valve#1", "stdout", 5.0, b""), Line("main/valve#1", "stdout", 5.0, b"", continued=True)
    plain = [b"line %d" % number for number in range(3000)]
    batches = [
        (whole, plain), (whole, [*plain, b"the VALVE is open"]), (whole, plain), (part, [b"the val"]),
        (whole, [b"ve is shut"]), (whole, plain), (whole, [*plain, b"\x1b[31mval\x1b[0mve"]), (whole, plain),
    ]  # fmt: skip
    with Journal.open(directory_of(tmp_path, "main/valve") / "log") as journal:
        for line, values in batches:
            journal.append_packed(pack_lines(line, values, {}), durable=False)
    valve_query = part_query("valve", None, None)
    for query in (valve_query, replace(valve_query, text=b"")):  # the second one leaves nothing out
        page = page_before(tmp_path, "main/valve", query, None, 10)
        assert [line.data for line in page.lines] == [
            b"the VALVE is open",
            b"the valve is shut",
            b"\x1b[31mval\x1b[0mve",
        ]
