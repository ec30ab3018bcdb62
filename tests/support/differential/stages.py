"""The stages of the differential test, and their inputs.

A condition has a reference implementation in Python, so that a changed result counts as a correction only if it is
right. The references follow docs/pipelines/sql.md, and share no code with the product.
"""

import json
import operator
import re
from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any, Literal, NamedTuple

from headworks.model.alarms.rules import RuleSpec

Shape = Literal["fields", "nested", "bare", "timed"]
Pair = tuple[Any, Any]  # the fields `a` and `b` of a record; a bare payload is `a`
Reference = Callable[[Any, Any], bool | None]
PLACEHOLDERS = ("n/a", "unknown", "nan")
ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
INPUTS_PER_TARGET = 15  # a target gets fewer inputs by this factor, since each creates files
_VALUES: tuple[Callable[[Random], Any], ...] = (
    lambda chance: chance.choice((8, 21, chance.randint(-30, 130))),
    lambda chance: chance.randint(-100, 500) / 4,
    lambda chance: str(chance.choice((8, 21, chance.randint(-30, 130)))),
    lambda chance: f"{chance.choice((21.5, chance.randint(0, 500) / 4)):.{chance.randint(1, 2)}f}",
    lambda chance: f"{chance.choice((8, chance.randint(0, 30))):0{chance.randint(2, 3)}}",
    lambda chance: chance.choice(("on", "off", "Zürich", "1a", "1.2.3", "2026-05-01")),
    lambda chance: chance.choice(PLACEHOLDERS),
    lambda _: None,
)


class Stage(NamedTuple):
    """`settings` are those of `StageSpec`, or `to` with a scheme. `reference` computes the result's field `result`."""

    settings: dict[str, Any]
    shape: Shape = "fields"
    length: int = 1  # of each input, in records
    since: str = "0.1.0"
    reference: Reference | None = None

    @property
    def sql(self) -> str:
        return str(self.settings.get("sql", ""))

    def inputs(self, chance: Random, count: int) -> Iterator[list[Pair]]:
        """Each input draws on two kinds of values, so that many are free of the kinds that excuse a difference."""
        for _ in range(count // INPUTS_PER_TARGET if "to" in self.settings else count):
            kinds = chance.choices(_VALUES, weights=(3, 2, 2, 1, 2, 1, 1, 1), k=2)
            yield [self._pair(chance.choice(kinds)(chance), chance.choice(kinds)(chance)) for _ in range(self.length)]

    def _pair(self, a: Any, b: Any) -> Pair:
        return (None if a is None else str(a), None) if self.shape == "bare" else (a, b)

    def payload(self, a: Any, b: Any) -> str | None:
        if self.shape == "bare":
            return None if a is None else str(a)
        fields = {"a": a, "b": b}
        if self.shape == "timed":
            fields["time"] = "2026-05-01T10:00:00Z"
        return json.dumps({"p": fields} if self.shape == "nested" else fields)


def is_numeric(value: Any) -> bool:
    return re.fullmatch(r"-?\d+(\.\d+)?", str(value)) is not None


def ordered(symbol: str, left: Any, right: Any) -> bool | None:
    has_number = is_numeric(left) or is_numeric(right)
    if any(value is None or (has_number and value in PLACEHOLDERS) for value in (left, right)):
        return None
    if is_numeric(left) and is_numeric(right):
        return bool(ORDERS[symbol](float(left), float(right)))
    return bool(ORDERS[symbol]((isinstance(left, str), left), (isinstance(right, str), right)))


def among(value: Any, *literals: Any) -> bool:
    return value in literals or (is_numeric(value) and float(value) in literals)


def between(value: Any, low: Any, high: Any) -> bool | None:
    bounds = ordered(">=", value, low), ordered("<=", value, high)
    return False if False in bounds else None if None in bounds else True


def negated(verdict: bool | None) -> bool | None:
    return None if verdict is None else not verdict


_OF_ONE_VALUE: dict[str, Reference] = {
    "{a} < 17": lambda a, _: ordered("<", a, 17),
    "21.5 <= {a}": lambda a, _: ordered(">=", a, 21.5),
    "{a} = 8": lambda a, _: among(a, 8),
    "{a} is 21": lambda a, _: among(a, 21),
    "{a} = '21'": lambda a, _: a == "21",
    "{a} != '21.50'": lambda a, _: a != "21.50",
    "{a} >= '21'": lambda a, _: a >= "21",
    "{a} like '%0'": lambda a, _: str(a).endswith("0"),
    "{a} in (8, '21', 'on')": lambda a, _: among(a, 8, "21", "on"),
    "{a} not in (8, 21)": lambda a, _: not among(a, 8, 21),
    "{a} between 6 and 17": lambda a, _: between(a, 6, 17),
    "{a} not between 6 and 17": lambda a, _: negated(between(a, 6, 17)),
    "case {a} when 8 then true when '21' then true else false end": lambda a, _: among(a, 8, "21"),
    "{a} != 'off' and {a} > 17": lambda a, _: a != "off" and ordered(">", a, 17),
    "coalesce({a}, 0) > 17": lambda a, _: ordered(">", a, 17),
}
_OF_TWO_VALUES: dict[str, Reference] = {
    **{f"{{a}} {symbol} {{b}}": partial(ordered, symbol) for symbol in ORDERS},
    "{a} = {b}": operator.eq,
    "{a} between 6 and {b}": lambda a, b: between(a, 6, b),
}
_OPERANDS: dict[Shape, dict[str, str]] = {
    "fields": {"a": "a", "b": "b"},
    "nested": {"a": "p ->> 'a'", "b": "json_extract(p, '$.b')"},
    "bare": {"a": "value"},
}
_SELECT_LISTS = (
    "*", "{a} as copy", "{a} * 1.8 + 32 as fahrenheit", "{a} / 2 as half", "round({a}, 1) as rounded",
    "cast({a} as real) as number", "coalesce({a}, 'none') as label", "upper({a}) || '!' as text",
    "json_object('v', {a}) as document", "time + 60 as time, {a} as copy",
)  # fmt: skip
_AGGREGATES = ("count(*) as n, count({a}) as known", "avg({a}) as mean, total({a}) as sum", "max({a}) as peak")


def _queries(shape: Shape, operands: dict[str, str]) -> Iterator[Stage]:
    for form, reference in (_OF_ONE_VALUE if shape == "bare" else _OF_ONE_VALUE | _OF_TWO_VALUES).items():
        sql = f"select {form.format(**operands)} as result from records"
        yield Stage({"sql": sql}, shape, reference=reference)
        yield Stage({"sql": sql, "window_s": 60}, shape, reference=reference)
    for form in _SELECT_LISTS:
        yield Stage({"sql": f"select {form.format(**operands)} from records"}, shape)
    for form in _AGGREGATES:
        yield Stage({"sql": f"select {form.format(**operands)} from records", "window_s": 60}, shape, length=4)


STAGES = (
    *(stage for shape, operands in _OPERANDS.items() for stage in _queries(shape, operands)),
    Stage({"sql": "select * from records where a < b"}, reference=partial(ordered, "<")),
    Stage({"sql": "select * from records where value = '21'"}, "bare", reference=lambda a, _: a == "21"),
    Stage({"sql": "select value_time as time, a from records"}, "timed"),
    Stage({"sql": "select a - previous.a as delta from records where a != previous.a"}, length=3, since="0.3.0"),
    Stage({"sql": "select median(a) as m, last(b, time) as b from records", "window_s": 60}, length=4, since="0.3.0"),
    Stage(
        {"sql": f"select violates as result from ({RuleSpec('', when='a > b').sql})"},
        since="0.3.0",
        reference=partial(ordered, ">"),
    ),
    Stage({"fields": [("a", "float"), ("b", "text")], "sql": "select a > 17 as hot, b from records"}, since="0.3.0"),
    Stage({"program": ["cat"]}),
    *(
        Stage({"to": scheme}, shape, length=2)
        for scheme in ("sqlite", "parquet")
        for shape in ("fields", "nested", "bare", "timed")
    ),
)
