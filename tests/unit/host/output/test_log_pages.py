"""Logs of any size are paged forwards and backwards, and a search reports how far it got."""

import re
from pathlib import Path

import pytest

from headworks.host.output.files import directory_of
from headworks.host.output.lines import Line, pack_lines
from headworks.host.output.pages import LogPage, LogRange, page_after, page_before, part_query, read_part
from headworks.host.output.reader import LogQuery, ReadBudget
from headworks.streams.log.journal import Journal

LINES = 9000


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """Line n has the timestamp n; every tenth is on stderr."""
    with Journal.open(directory_of(tmp_path, "main/a") / "log") as journal:
        for number in range(LINES):
            line = Line("main/a#1", "stdout" if number % 10 else "stderr", number, b"")
            journal.append_packed(pack_lines(line, [b"line %d" % number], {}), durable=False)
    return tmp_path


def numbers(page: LogPage) -> list[int]:
    return [line.offset for line in page.lines]


def test_pages_from_the_end_have_every_line_once(home: Path) -> None:
    seen: list[int] = []
    before: int | None = None
    while before != 0:
        page = page_before(home, "main/a", LogQuery(), before, 700)
        seen = numbers(page) + seen
        before = page.begin
    assert seen == list(range(LINES))


def test_pages_forwards_continue_where_the_last_one_ended(home: Path) -> None:
    first = page_after(home, "main/a", LogQuery(), 100, 50)
    assert numbers(first) == list(range(100, 150))
    assert numbers(page_after(home, "main/a", LogQuery(), first.end, 1)) == [150]
    assert page_after(home, "main/a", LogQuery(), LINES, 50).lines == []


def test_a_search_finds_distant_matches(home: Path) -> None:
    page = page_before(home, "main/a", LogQuery(grep=re.compile(b"line 3$")), None, 10)
    assert (numbers(page), page.begin) == ([3], 0)


def test_a_search_that_took_too_long_can_be_continued(home: Path) -> None:
    query = LogQuery(grep=re.compile(b"line 3$"), effort=ReadBudget(1))
    page = page_before(home, "main/a", query, None, 10)
    assert page.lines == []
    assert 0 < page.begin < LINES
    rest = page_before(home, "main/a", LogQuery(grep=re.compile(b"line 3$")), page.begin, 10)
    assert numbers(rest) == [3]


def test_pages_can_be_filtered_to_stderr(home: Path) -> None:
    assert numbers(page_before(home, "main/a", LogQuery(stream="stderr"), None, 3)) == [8970, 8980, 8990]


def test_a_timestamp_resolves_to_a_log_position(home: Path) -> None:
    part = read_part(home, "main/a", part_query(None, None, None), LogRange(since=4000.5, limit=2))
    assert [line.text for line in part.lines] == ["line 4001", "line 4002"]


def test_page_cost_is_independent_of_log_size(tmp_path: Path) -> None:
    """Seeking to the end, the start or a timestamp does not read the data in between."""
    block = [b"%06d %s" % (number, b"x" * 500) for number in range(400)]
    with Journal.open(directory_of(tmp_path, "main/a") / "log") as journal:
        for second in range(300):  # 60 MB
            journal.append_packed(pack_lines(Line("main/a#1", "stdout", second, b""), block, {}), durable=False)

    def read_bytes() -> int:
        return int(Path("/proc/self/io").read_text().split()[1])

    for position, first in (
        (LogRange(limit=1), 119_999),
        (LogRange(after=0, limit=1), 0),
        (LogRange(since=150, limit=1), 60_000),
    ):
        before = read_bytes()
        part = read_part(tmp_path, "main/a", part_query(None, None, None), position)
        assert (part.lines[0].offset, part.last) == (first, 120_000)
        assert read_bytes() - before < 10_000_000


def test_an_instance_without_output_has_empty_pages(tmp_path: Path) -> None:
    assert page_before(tmp_path, "main/a", LogQuery(), None, 10) == LogPage([], 0, 0, 0, 0)
