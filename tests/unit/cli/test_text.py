"""Words, columns and colours."""

import json
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from headworks.cli.commands.top import QUESTION
from headworks.cli.context import print_lines
from headworks.cli.text import Display, cells, columns, cut
from headworks.cli.topics.records import line_of
from headworks.cli.topics.tables import lag_view
from headworks.foundation.control_characters import escape_controls, json_text, plain, strip_controls
from headworks.foundation.durations import span
from headworks.foundation.sizes import size
from headworks.session.builtins import HELP
from headworks.streams.log.record_batch import Record

PIPE = Display(now=1000.0)
TERMINAL = Display(now=1000.0, width=20, colour=True)


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (None, "-"),
        (0.0084, "8 ms"),
        (12.7, "12 s"),
        (60, "1 min"),
        (185, "3 min 5 s"),
        (7800, "2 h 10 min"),
        (356400, "4 d 3 h"),
    ],
)
def test_durations_have_at_most_two_units(seconds: float | None, text: str) -> None:
    assert span(seconds) == text


@pytest.mark.parametrize(
    ("count", "text"), [(None, "-"), (640, "640 B"), (12_340_000, "12.3 MB"), (123_400_000, "123 MB"), (5e12, "5.0 TB")]
)
def test_sizes_are_abbreviated(count: float | None, text: str) -> None:
    assert size(count) == text


def test_columns_align_and_are_not_truncated_in_a_pipe() -> None:
    rows = [["a", "x" * 50], ["bcd", "y\nz"]]
    assert columns(["N", "INFO"], rows, PIPE) == ["N    INFO", "a    " + "x" * 50, "bcd  y\\nz"]


def test_columns_are_truncated_to_the_terminal_width() -> None:
    lines = columns(["N", "INFO"], [["a", TERMINAL.paint("x" * 50, "red")]], TERMINAL)
    assert [len(plain(line)) for line in lines] == [7, 20]
    assert plain(lines[1]).endswith("…")
    assert lines[1].endswith("\x1b[0m"), "the colour must not continue behind the cut"


def test_truncation_ignores_colour_codes() -> None:
    text = "\x1b[31mred\x1b[0m and more"
    assert cut(text, 12) == text
    assert plain(cut(text, 5)) == "red …"


def test_wide_characters_take_two_columns_and_combining_marks_none() -> None:
    rows = [["読み取り", "x"], ["e\u0301t\u0301", "記録する記録する記録する"], ["abc", "😀" * 20]]
    lines = columns(["N", "INFO"], rows, TERMINAL)
    assert lines[1:] == ["読み取り  x", "e\u0301t\u0301        記録する…", "abc       😀😀😀😀…"]
    assert [cells(line) for line in lines[2:]] == [19, 19], "half of a sign cannot be shown"


def test_only_colour_sequences_survive_in_untrusted_output() -> None:
    output = "\x1b[2J\x1b[1;1H\x1b]0;title\x07\x1b[32mfine\x1b[0m\x08\r"
    assert strip_controls(output) == "\x1b[32mfine\x1b[0m"
    assert (
        strip_controls("\x9b2Ja\x9d0;title\x9cb\x1b[>4;1mc\x1b[6nd\x1bP+q\x1b\\e\x1b]0;half\udc9b\x7f") == "abcde0;half"
    )
    assert strip_controls("line\x1b\nline\x1b[") == "line\nline"


@given(st.text("\x1b\x9b\x9d\x9c\x90[]();:?0>2JmHn\\\x00\x07\x7f\n\tP", max_size=30))
def test_sanitising_never_creates_an_escape_sequence(told: str) -> None:
    left = plain(strip_controls(told))
    assert not re.search(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]", left)
    assert strip_controls(strip_controls(told)) == strip_controls(told)


def test_data_is_escaped_and_json_stays_valid() -> None:
    assert escape_controls("a\x1b[31mred\x9b\x7f\t\udcf6ü") == "a\\x1b[31mred\\x9b\\x7f\t\\xf6ü"
    data = {"a\x9b": "\x1b\x7f\udcf6ü"}
    assert json.loads(json_text(data)) == data
    assert json_text(data) == '{"a\\u009b": "\\u001b\\u007f\\udcf6ü"}'


def test_a_record_is_escaped_on_a_terminal_and_unchanged_in_a_pipe() -> None:
    record = Record(b"\x1b]0;key\x07", b"\x1b[31mred\xff", (), 0)
    assert "\\x1b]0;key\\x07  \\x1b[31mred\\xff" in line_of(0, record, Display(now=0.0, width=200))
    assert line_of(0, record, PIPE).encode("utf-8", "surrogateescape").endswith(b"\x1b]0;key\x07  \x1b[31mred\xff")


def test_an_unmeasured_lag_gets_no_verdict() -> None:
    part = {"group": "g", "topic": "t", "partition": 0, "offset": 1, "end": 2, "lag": 1, "clears_s": None}
    views = [lag_view({"measured_s": over_s, "partitions": [part]}, PIPE)[1] for over_s in (0, 2.0)]
    assert views[0].endswith("not measured") and views[1].endswith("not catching up")


@pytest.mark.parametrize(("waiting", "verdict"), [(0, "at its next commit"), (5, "not catching up")])
def test_a_rule_that_only_awaits_its_commit_is_not_behind(waiting, verdict) -> None:
    part = {"group": "g", "topic": "t", "partition": 0, "offset": 1, "end": 2, "lag": 1, "clears_s": None}
    rule = {"stage": "main/r", "target": "r", "group": "g", "since": 0, "problem": "", "alarms": {"firing": []}}
    response = {"measured_s": 2.0, "partitions": [part], "stages": [rule | {"waiting": waiting}]}
    assert lag_view(response, PIPE)[1].endswith(verdict)


@pytest.mark.parametrize(("age_s", "verdict"), [(1800, "at its next commit"), (7200, "not catching up")])
def test_an_archive_that_only_awaits_its_next_file_is_not_behind(age_s, verdict) -> None:
    part = {"group": "g", "topic": "t", "partition": 0, "offset": 1, "end": 2, "lag": 1, "clears_s": None}
    archive = {"stage": "main/a", "target": "a", "group": "g", "waiting": 1, "problem": "", "batch_s": 3610}
    response = {"measured_s": 2.0, "partitions": [part], "stages": [archive | {"since": PIPE.now - age_s}]}
    assert lag_view(response, PIPE)[1].endswith(verdict)


def test_untrusted_text_cannot_add_lines(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    """A file in an inbox can have any name."""
    print_lines(["17:18:58  DataFired  files: in/a\n17:19:00  RunFailed  payments", "b\r17:19:00\x85c\u2028d"])
    assert capfdbinary.readouterr().out.decode().split("\n") == [
        "17:18:58  DataFired  files: in/a\\n17:19:00  RunFailed  payments",
        "b\\r17:19:00\\x85c\\u2028d",
        "",
    ]


def test_untrusted_colours_are_reset_at_the_end_of_the_line(
    capfdbinary: pytest.CaptureFixture[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a unit could hide the lines after its own."""
    monkeypatch.setenv("HEADWORKS_COLUMNS", "80")
    print_lines(["web says: \x1b[8mfine", "db \x1b[31mfailed\x1b[0m now"])
    lines = capfdbinary.readouterr().out.decode().splitlines()
    assert lines == ["web says: \x1b[8mfine\x1b[0m", "db \x1b[31mfailed\x1b[0m now"]


def test_bidi_controls_do_not_reach_a_terminal() -> None:
    assert strip_controls("gpj.\u202eexe \u2066x\u2069 שלום") == "gpj.exe x שלום"
    assert json_text("\u202e") == '"\\u202e"'


@pytest.mark.parametrize("text", [QUESTION, HELP], ids=["leaving the live view", "help of a session"])
def test_preformatted_text_fits_80_columns(text: str) -> None:
    assert max(map(cells, text.splitlines())) <= 80
