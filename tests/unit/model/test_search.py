"""The terms that every search shares."""

import pytest

from headworks.errors import Refused
from headworks.host.output.levels import LevelPattern
from headworks.model.alarms.episodes import Episode, EpisodeAction
from headworks.model.alarms.search import affected_devices, alert_line, episode_line
from headworks.model.search import Search, searchable

DEVICES = {
    "pump-1": ("m³/h", {"district": "Old town", "line": "2"}),
    "pump-2": ("is stale", {"district": "Old harbour", "line": "1"}),
    "Kühler-Ø": ("°C", {"district": "Hall A", "line": "21"}),
    "ns=2;s=Belt": ("stale is", {"district": "Hall B"}),
}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("  ", list(DEVICES)),
        ("PUMP", ["pump-1", "pump-2"]),
        ("p*-2", ["pump-2"]),
        ("kuhler-o", ["Kühler-Ø"]),
        ("KU\u0308HLER", ["Kühler-Ø"]),
        ("m3/h", ["pump-1"]),
        ('"is stale"', ["pump-2"]),
        ("district=Old town", ["pump-1"]),
        ('District="old TOWN" pump', ["pump-1"]),
        ("district = Old town m3/h", ["pump-1"]),
        ("district=Old town line=1", []),
        ("district=Hall A", ["Kühler-Ø"]),
        ("district=Old", []),
        ("line=2", ["pump-1"]),
        ("line 2 pump", ["pump-1"]),
        ("line21", ["Kühler-Ø"]),
        ("line!=2 pump", ["pump-2"]),
        ("pump district!=Old town", ["pump-2"]),
        ("!line", ["ns=2;s=Belt"]),
        ("ns=2;s=belt", ["ns=2;s=Belt"]),
    ],
)
def test_terms_select_entries(text: str, expected: list[str]) -> None:
    lines = [searchable((key, more), labels) for key, (more, labels) in DEVICES.items()]
    search = Search(text)
    assert [list(DEVICES)[index] for index in search.select(lines)] == expected
    assert [key for key, line in zip(DEVICES, lines, strict=True) if search.matches(line)] == expected


def test_a_long_search_is_refused() -> None:
    with pytest.raises(Refused, match="more than 200 characters"):
        Search("x" * 201)


def test_an_alert_is_searched_without_its_secrets() -> None:
    alert = {"about": "rule:hot:a%20hunter%2022", "text": "hunter 22 is hot", "labels": {"site": "hunter 22"}}
    assert Search("hunter").matches(alert_line(alert))
    assert not Search("hunter").matches(alert_line(alert, lambda text: text.replace("hunter 22", "x")))


def test_the_devices_of_an_outage_are_read_from_its_text() -> None:
    assert affected_devices("refused; affects a, b and c") == (["a", "b and c"], False)
    assert affected_devices("refused; affects a, b and 1,200 more") == (["a", "b"], True)
    assert affected_devices("refused") == ([], False)


@pytest.mark.parametrize(
    ("line", "is_error"),
    [
        (b"Traceback (most recent call last):", True),
        (b'  File "/app/debug.py", line 3, in info', True),
        (b"ZeroDivisionError: division by zero", True),
        (b"json.decoder.JSONDecodeError: Expecting value", True),
        (b"  + Exception Group Traceback (most recent call last):", True),
        (b"\x1b[1;35mKeyError\x1b[0m: 'info'", True),
        (b"Exception", True),
        (b"INFO retrying after ValueError: bad", False),
        (b"Errors: 0", False),
    ],
)
def test_the_lines_of_a_traceback_are_errors(line: bytes, is_error: bool) -> None:
    assert bool(LevelPattern("error", None).search(line)) == is_error
    assert not LevelPattern("critical", None).search(line)


@pytest.mark.parametrize(
    ("text", "expected"),
    [('"still open"', "a"), ('"not acknowledged"', "a"), ("valve ann", "b"), ('"acknowledged by"', "bc"), ("bob", "c")],
)
def test_episodes_are_found_by_the_words_that_the_history_displays(text: str, expected: str) -> None:
    withdrawn = (EpisodeAction(1, "ann", "acknowledged", "stuck valve"), EpisodeAction(2, "ann", "withdrawn"))
    episodes = [
        Episode("a", "rule:hot:a", 1, "", "warning", 0, 0, needs_ack=True),
        Episode("b", "rule:hot:b", 1, "", "warning", 0, 0, 3, needs_ack=True, recorded_actions=withdrawn),
        Episode("c", "rule:hot:c", 1, "", "warning", 0, 0, 3, needs_ack=True, taken_by="bob"),
    ]
    assert "".join(item.id for item in episodes if Search(text).matches(episode_line(item))) == expected
