"""Parsing of session input."""

import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from headworks.errors import Refused
from headworks.session.grammar import Assign, Do, Line, Plan, Watch, command_of, expand_variables, parse


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("ps", Do("ps")),
        ("  why web ", Do("why web")),
        ("! date +%H:%M", Do("! date +%H:%M")),
        ("every 5s: ps", Plan("every 5s", "ps", every_s=5.0)),
        ("every 1m30s:  restart web", Plan("every 1m30s", "restart web", every_s=90.0)),
        ("every day at 6:05: ps", Plan("every day at 6:05", "ps", at=6 * 3600 + 300)),
        ("in 10m: ! echo a: b", Plan("in 10m", "! echo a: b", every_s=600.0, once=True)),
        ("at 12:00:30: ps", Plan("at 12:00:30", "ps", at=43_230, once=True)),
        ("on web ready: why web", Watch("on web ready", "why web", "unit", "web", "ready")),
        ("on event RunFailed: ps", Watch("on event RunFailed", "ps", "event", "", "RunFailed")),
        ("on event RunFailed web.2: ps", Watch("on event RunFailed web.2", "ps", "event", "web.2", "RunFailed")),
        ("on store /user/a/: ps", Watch("on store /user/a/", "ps", "store", "/user/a")),
        ("on log web /level: (\\d+)/: ps", Watch("on log web /level: (\\d+)/", "ps", "log", "web", "level: (\\d+)")),
        ("site = north", Assign("site", "north")),
        ("set site=", Assign("site", "")),
        ("publish level = 5", Assign("level", "5", publish=True)),
        ("publish level", Assign("level", None, publish=True)),
        ("every 5s: n = 3", Plan("every 5s", "n = 3", every_s=5.0)),
    ],
)
def test_session_lines_are_parsed(text: str, line: Line) -> None:
    assert parse(text) == line


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("every 5s", "no command given"),
        ("every 5s:", "no command given"),
        ("every 5: ps", "cannot create the timer"),
        ("every 1ms: ps", "more often than"),
        ("at 25:00: ps", "time of day"),
        ("on web: ps", "cannot parse the trigger 'web'"),
        ("on web redy: ps", "started, ready"),
        ("on event RunFaild: ps", "did you mean `RunFailed`?"),
        ("on store user: ps", "cannot parse the trigger"),
        ("on log web /(/: ps", "cannot parse the pattern"),
        ("every 5s: every 5s: ps", "cannot nest timers or triggers"),
        ("x" * 5000, "characters"),
    ],
)
def test_a_malformed_plan_is_refused(text: str, words: str) -> None:
    with pytest.raises(Refused) as caught:
        parse(text)
    assert words in f"{caught.value}\n{caught.value.hint}"


def test_variables_are_expanded_except_in_shell_commands() -> None:
    values = {"site": "north", "n": "2"}
    assert expand_variables("why ${site}-feed.$n", values) == "why north-feed.2"
    assert expand_variables("values set x=$$5", values) == "values set x=$5"
    assert expand_variables("! echo $site", values) == "! echo $site", "the shell reads it from its environment"
    with pytest.raises(Refused, match="it is not set"):
        expand_variables("why $sight", values)


@given(st.text(), st.sampled_from(['"', "'"]))
def test_a_quoted_variable_is_one_word_whatever_it_holds(value: str, quote: str) -> None:
    text, hint = command_of(f"store put /user/r {quote}a $v{quote} b", {"v": value})
    assert (shlex.split(text), hint) == (["store", "put", "/user/r", f"a {value}", "b"], "")


@pytest.mark.parametrize(
    ("value", "words"),
    [
        ("Pale Ale", ["Pale", "Ale"]),
        ("'Pale Ale' 5", ["Pale Ale", "5"]),
        ("it's", ["it's"]),
        ("C:\\x", ["C:\\x"]),
        ("", []),
    ],
)
def test_an_unquoted_variable_is_parsed_like_typed_input(value: str, words: list[str]) -> None:
    text, hint = command_of("store put $v", {"v": value})
    assert shlex.split(text) == ["store", "put", *words]
    assert hint == ('`$v` expands to 2 arguments; use `"$v"` to pass one' if len(words) > 1 else "")
    assert command_of("! echo $v", {"v": value}) == ("! echo $v", "")


@given(
    st.text(max_size=60) | st.sampled_from(["every ", "in ", "at ", "on "]).flatmap(lambda w: st.text().map(w.__add__))
)
def test_arbitrary_text_is_parsed_or_refused(text: str) -> None:
    try:
        line = parse(text)
    except Refused as error:
        assert error.message.startswith("cannot ")
    else:
        assert not isinstance(line, Plan | Watch) or line.text
