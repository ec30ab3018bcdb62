"""Generates large batches for windows and archives: runs of similar records, with irregular ones in between."""

import json
from collections.abc import Callable, Iterator
from random import Random

Row = tuple[str | None, str | None, list[tuple[str, str]], int]  # key, value, headers, and milliseconds in the window
_Literal = Callable[[Random], str]
WINDOW_QUERIES = (
    "select key, avg(coalesce(a, b)) as mean, count(*) as n from records where coalesce(a, b) > 0 group by key",
    "select min(a) as low, max(b) as high, count(c) as n, total(a / 2) as half from records",
    "select key, sum(a) as total from records group by key",  # overflows
    "select key, last(a, time) as a, first(at, time) as at, median(b) as m from records group by key",
    "select key, time, a, b, c, value_time, headers from records",  # in the order of insertion
    "select a, b from records where a = '21.50' or a > 17",  # needs the original spelling
    "select count(*) as n, max(value) as peak from records",
    "select * from records",
)
_PLAIN: tuple[_Literal, ...] = (
    lambda chance: str(chance.randint(-30, 130)),
    lambda chance: str(chance.randint(-100, 5000) / 100),
)
_LITERALS: tuple[_Literal, ...] = (
    *_PLAIN,
    lambda _: "null",
    lambda chance: chance.choice(("true", "false")),
    lambda chance: str(chance.choice((2**53 + 1, 2**63 - 1, -(2**63), 2**64, 10**30))),
    lambda chance: chance.choice(("21.50", "-0.0", "1e3", "0.10000000000000001", "0.12345678901234567890123", "1e400")),
    lambda chance: chance.choice(('"21.50"', '"8"', '"n/a"', '"NaN"')),
    lambda chance: chance.choice(('"on"', '"Zürich"', '""')),
    lambda chance: chance.choice(('{"x":1.50}', "[1,2]", "{}")),
    lambda chance: chance.choice(("NaN", "Infinity")),
)
_TIMES = ('"2026-05-01T10:00:00Z"', '"2026-05-01T10:00:00.123456+02:00"', '"1969-12-31 23:59:59"', "null")
_TYPES: tuple[dict[str, str], ...] = (
    {},
    {},
    {"a": "float64", "b": "float64", "at": "timestamptz"},
    {"a": "int64", "c": "text", "at": "timestamptz"},
    {"b": "decimal(10,2)"},
    {"c": "json"},
)
_FIELDS = (
    ("a", "b"), ("a", "b", "c", "at"), ("b", "at"), ("a", "time"), ("A", "new"), ("a", "A"), ("time", "value_time"), (),
)  # fmt: skip
_NO_OBJECTS = (None, "", "21.5", "on", "[1]", '{"a":')


def batch(chance: Random) -> list[Row]:
    """Half of the batches have only plain numbers in `a` and `b`, since one string changes a whole column."""
    literals = chance.choice((_PLAIN, _LITERALS))
    return [row for _ in range(chance.randint(1, 5)) for row in _run(chance, literals)]


def _run(chance: Random, literals: tuple[_Literal, ...]) -> Iterator[Row]:
    types, usual_fields = chance.choice(_TYPES), chance.choice(_FIELDS)
    headers = [("hw-types", json.dumps(types))] if types else []
    headers += [("site", "north")] * (chance.random() < 0.2)
    kinds = {name: chance.choices(literals, k=2) for fields in _FIELDS for name in fields}
    irregularity = chance.choice((0, 0, 0.1))

    def literal(name: str) -> str:
        if name == "at" and chance.random() >= irregularity:
            return chance.choice(_TIMES)
        return "null" if chance.random() < 0.05 else chance.choice(kinds[name])(chance)

    for _ in range(chance.choice((1, 8, 30))):
        fields = list(chance.choice(_FIELDS) if chance.random() < irregularity else usual_fields)
        if chance.random() < 0.1:
            fields.reverse()
        value: str | None = "{" + ",".join(f'"{name}":{literal(name)}' for name in fields) + "}"
        if chance.random() < irregularity:
            value = chance.choice(_NO_OBJECTS)
        yield chance.choice(("pump", "valve", None)), value, headers, chance.randrange(0, 60_000, 2_500)  # unordered
