"""Parses the lines typed in a session. Pure.

    ps                              any `hw` command
    ! date                          a shell command
    every 5s: ps                    repeatedly                  in 10m: …    at 12:00: …    every day at 12:00: …
    on web ready: why web           when a unit's state changes
    on event RunFailed: …           on a platform event         on event RunFailed web: …
    on store /user/recipes: …       when a store key or one below it changes
    on log web /ERROR/: …           when a unit logs a line that matches the pattern
    site = north                    a variable; `$site` or `${site}` in any later line
    publish level = 5               a value that all sessions, units and users can read

A line is split at the first colon followed by whitespace or the end, so that URLs and times stay intact. Next:
`plans.py` (when timers and triggers fire).
"""

import re
import shlex
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Literal, NamedTuple

from headworks.config.reading.suggestions import did_you_mean
from headworks.errors import Refused
from headworks.foundation.durations import duration
from headworks.model.event_kinds import HISTORY_KINDS
from headworks.schedules.calendar import time_of_day
from headworks.schedules.zones import DAY_S

STATES = ("started", "ready", "degraded", "recovered", "stopping", "stopped", "done", "failed", "ended")
INTERVAL_S_MIN = 0.1
LINE_CHARS_MAX = 4000
_COLON = re.compile(r":(?:\s+|$)")
_COLON_AFTER_PATTERN = re.compile(r"(?<=/):(?:\s+|$)")  # a pattern may contain colons
_ASSIGNMENT = re.compile(r"(?:set\s+)?([A-Za-z_]\w{0,62})\s*=(?!=)\s*(.*)", re.ASCII | re.DOTALL)
_PUBLISH = re.compile(r"publish\s+([A-Za-z_]\w{0,62})(?:\s*=\s*(.*))?", re.ASCII | re.DOTALL)
_VARIABLE = re.compile(r"\$(?:(\$)|\{(\w+)\}|([A-Za-z_]\w*))", re.ASCII)


class Do(NamedTuple):
    """A command to run now."""

    text: str


class Plan(NamedTuple):
    """A timer definition. `at` is seconds since midnight; without it, `every_s` counts from now."""

    when: str
    text: str
    every_s: float = 0.0
    at: int | None = None
    once: bool = False


class Watch(NamedTuple):
    """A trigger definition. The meaning of `about` and `word` depends on `kind`."""

    when: str
    text: str
    kind: Literal["unit", "event", "store", "log"]
    about: str
    word: str = ""


class Assign(NamedTuple):
    """Sets a variable, and optionally publishes it. A `value` of None keeps the current value."""

    name: str
    value: str | None
    publish: bool = False


Line = Do | Plan | Watch | Assign


def parse(text: str) -> Line:
    """Parse a line. Raises `Refused` if it starts like a timer or trigger but is invalid."""
    text = text.strip()
    if len(text) > LINE_CHARS_MAX:
        raise Refused(f"cannot accept a line longer than {LINE_CHARS_MAX} characters")
    keyword = text.partition(" ")[0]
    if keyword in _PLAN_PARSERS:
        match = (_COLON_AFTER_PATTERN if text.startswith("on log ") else _COLON).search(text)
        when, rest = (text[: match.start()], text[match.end() :].strip()) if match else (text, "")
        if not rest:
            raise Refused(
                f"cannot schedule {when!r}: no command given", hint=f"add a command after a colon, as in `{when}: ps`"
            )
        if parse(rest).__class__ in (Plan, Watch):
            raise Refused("cannot nest timers or triggers: the colon must be followed by a command")
        return _PLAN_PARSERS[keyword](" ".join(when.split()), rest)
    if keyword == "publish" and (match := _PUBLISH.fullmatch(text)):
        return Assign(match[1], match[2], publish=True)
    if match := _ASSIGNMENT.fullmatch(text):
        return Assign(match[1], match[2])
    return Do(text)


def _parse_every(when: str, text: str) -> Line:
    if when.startswith("every day at "):
        return Plan(when, text, at=_parse_time(when.removeprefix("every day at ")))
    every_s = _parse_duration(when.removeprefix("every").strip(), "every 5s: ps")
    if every_s < INTERVAL_S_MIN:
        raise Refused(f"cannot repeat a command more often than every {INTERVAL_S_MIN:g} s")
    return Plan(when, text, every_s=every_s)


def _parse_in(when: str, text: str) -> Line:
    return Plan(when, text, every_s=_parse_duration(when.removeprefix("in").strip(), "in 10m: ps"), once=True)


def _parse_at(when: str, text: str) -> Line:
    return Plan(when, text, at=_parse_time(when.removeprefix("at").strip()), once=True)


def _parse_duration(text: str, example: str) -> float:
    try:
        return duration(text)
    except ValueError as error:
        raise Refused(f"cannot create the timer: {error}", hint=f"for example `{example}`") from None


def _parse_time(text: str) -> int:
    with suppress(ValueError):
        if (second := time_of_day(text)) < DAY_S:
            return second
    raise Refused(f"cannot parse {text!r} as a time of day", hint="for example `at 12:00: ps`")


def _parse_on(when: str, text: str) -> Line:
    words = when.split(" ", 3)[1:]
    if len(words) in (2, 3) and words[0] == "event":
        if words[1] not in HISTORY_KINDS:
            raise Refused(
                f"cannot create the trigger: unknown event kind {words[1]!r}",
                hint=did_you_mean(words[1], HISTORY_KINDS),
            )
        return Watch(when, text, "event", words[2] if len(words) == 3 else "", words[1])
    if len(words) == 2 and words[0] == "store" and words[1].startswith("/"):
        return Watch(when, text, "store", words[1].rstrip("/"))
    if len(words) == 3 and words[0] == "log" and len(words[2]) > 2 and words[2][0] == words[2][-1] == "/":
        try:
            re.compile(words[2][1:-1])
        except re.error as error:
            raise Refused(f"cannot parse the pattern {words[2]}: {error}") from None
        return Watch(when, text, "log", words[1], words[2][1:-1])
    if len(words) == 2 and words[1] in STATES:
        return Watch(when, text, "unit", words[0], words[1])
    states = ", ".join(STATES)
    hint = f"use `on web ready: …` (or {states}), `on event KIND: …`, `on store /key: …` or `on log web /pattern/: …`"
    raise Refused(f"cannot parse the trigger {when.removeprefix('on').strip()!r}", hint=hint)


_PLAN_PARSERS: dict[str, Callable[[str, str], Line]] = {
    "every": _parse_every,
    "in": _parse_in,
    "at": _parse_at,
    "on": _parse_on,
}


def expand_variables(text: str, variables: Mapping[str, object]) -> str:
    """Expand the variables in `text`; `$$` is a literal dollar. Raises `Refused` for an unset variable.

    Shell commands are not expanded. They get the variables in their environment, so that no value is parsed as code.
    """

    def substitute(match: re.Match[str]) -> str:
        name = match[2] or match[3]
        if match[1]:
            return "$"
        if name not in variables:
            raise Refused(
                f"cannot expand ${name}: it is not set", hint=f"set it with `{name} = …`, or list variables with `vars`"
            )
        return str(variables[name])

    return text if text.startswith("!") else _VARIABLE.sub(substitute, text)


def command_of(text: str, variables: Mapping[str, object]) -> tuple[str, str]:
    """Like `expand_variables`, for a command later split into words. Also returns a hint if a value became several.

    Inside quotes, a value is preserved exactly. Outside, it is split as if typed, so it can yield several arguments.
    """
    hints: list[str] = []

    def substitute(match: re.Match[str]) -> str:
        expanded, quote = expand_variables(match[0], variables), _open_quote(text[: match.start()])
        if match[1]:
            return expanded
        if quote:
            return expanded.replace("'", "'\"'\"'") if quote == "'" else re.sub(r'(["\\])', r"\\\1", expanded)
        words = _split_words(expanded)
        if len(words) > 1:
            hints.append(f'`{match[0]}` expands to {len(words)} arguments; use `"{match[0]}"` to pass one')
        return " ".join(map(shlex.quote, words))

    return (text, "") if text.startswith("!") else (_VARIABLE.sub(substitute, text), "; ".join(hints))


def _split_words(value: str) -> list[str]:
    """Split an unquoted value into words."""
    if not re.search(r"""[\s"']""", value):
        return [value] if value else []
    try:
        return shlex.split(value)
    except ValueError:  # an unmatched quote, such as an apostrophe
        return value.split()


def _open_quote(text: str) -> str:
    """The quote character left open at the end of `text`, by the rules of `shlex`."""
    quote, escaped = "", False
    for char in text:
        if escaped:
            escaped = False
        elif char == "\\" and quote != "'":
            escaped = True
        elif char == quote:
            quote = ""
        elif not quote and char in {'"', "'"}:
            quote = char
    return quote
