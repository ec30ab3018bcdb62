"""The expression language of `where:`, case by case."""

import pytest

from headworks.model.scheduling.predicate import parse

RECORD = {
    "key": "pump-1",
    "value": {"t": 84.5, "ok": True, "none": None, "name": "x", "tags": ["a", "b"], "deep": [{"n": 1}], "odd-name": 2},
    "headers": {"site": "north"},
    "partition": 0,
    "offset": 17,
    "time": 1.5,
}
TRUE = [
    "value.t > 80",
    "value.t >= 84.5 and value.t<=84.5",
    "80 < value.t",
    'headers.site == "north"',
    "headers.site != 'south'",
    "key in ['pump-1', 'pump-2']",
    "'pump' in key",
    'value.tags contains "a"',
    "value.deep.0.n == 1",
    "value.odd-name == 2",
    "value.ok",
    "value.ok == true",
    "not value.missing",
    "value.missing == null and value.none == null",
    "false or not (false or false)",
    "true or false and false",  # `and` binds tighter
    "not false and true",
    "value contains 'ok'",
    "offset == 17 and partition == 0 and time == 1.5",
    "value.t > -1e3",
]
FALSE = [
    "value.t > 90",
    "value.t > '80'",  # different types are unordered …
    "value.name > 1",
    "value.ok == 1",  # … and not equal
    "value.missing > 0",
    "value.t.further == 1",
    "value.deep.9.n",
    "key.t",
    "3 in value",
    "value.none",
    "''",
    "0",
]
WRONG = [
    "",
    "value.t >",
    "value.t = 1",
    "(true",
    "true)",
    "true false",
    "temperature > 1",
    "and",
    "'open",
    "[1, 2",
    "1 < 2 < 3",
    "@",
]


@pytest.mark.parametrize("text", TRUE)
def test_matching_predicates_are_true(text: str) -> None:
    assert parse(text)(RECORD)


@pytest.mark.parametrize("text", FALSE)
def test_non_matching_predicates_are_false(text: str) -> None:
    assert not parse(text)(RECORD)


@pytest.mark.parametrize(
    "text", [*WRONG, "(" * 100 + "true" + ")" * 100, "not " * 300 + "true", "[" * 200, "true" * 1000]
)
def test_an_invalid_predicate_is_refused_with_a_message(text: str) -> None:
    with pytest.raises(ValueError, match=r"\w"):
        parse(text)
