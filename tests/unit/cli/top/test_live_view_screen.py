"""The terminal output of the live view."""

import pyte
import pytest
from hypothesis import given
from hypothesis import strategies as st

from headworks.cli.top.inbox import Inbox
from headworks.cli.top.screen import can_draw, differences, is_ascii

LINES = st.lists(st.sampled_from(["", "a", "web ready", "x" * 20, "\x1b[31mred\x1b[0m"]), min_size=4, max_size=4)


@given(st.lists(LINES, min_size=1, max_size=4))
def test_the_terminal_shows_the_latest_frame(pictures: list[list[str]]) -> None:
    screen = pyte.Screen(20, 4)
    stream, shown = pyte.Stream(screen), list[str]()
    for lines in pictures:
        stream.feed(differences(shown, lines))
        shown = lines
        assert [line.rstrip() for line in screen.display] == [
            line.replace("\x1b[31m", "").replace("\x1b[0m", "") for line in lines
        ]


def test_only_changed_lines_are_redrawn() -> None:
    assert differences(["a", "b"], ["a", "b"]) == ""
    assert "a" not in differences(["a", "b"], ["a", "c"])


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        ({}, False),
        ({"LANG": "de_DE.UTF-8"}, False),
        ({"LANG": "de_DE.utf8", "LC_ALL": ""}, False),
        ({"LANG": "de_DE.UTF-8", "LC_ALL": "C"}, True),
        ({"LANG": "de_DE.ISO-8859-1"}, True),
        ({"LANG": "C.UTF-8", "TERM": "linux"}, True),
    ],
)
def test_ascii_mode_is_detected_from_the_environment(environment: dict[str, str], expected: bool) -> None:
    assert is_ascii(environment) is expected


def test_dumb_terminals_are_detected() -> None:
    assert [can_draw({"TERM": name}) for name in ("xterm", "screen-256color", "dumb", "")] == [True, True, False, False]


def test_an_inbox_wakes_its_reader_until_it_is_empty() -> None:
    from headworks.native import polling

    inbox = Inbox[int]()
    for number in range(100_000):  # more than a pipe holds
        inbox.put(number)
    assert polling.is_readable(inbox)
    assert len(inbox.take()) == 100_000
    assert not polling.is_readable(inbox)
