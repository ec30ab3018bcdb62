"""Invalid arguments are reported at the call site, even in a program that runs without a platform."""

import enum
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pytest

from headworks.errors import Refused
from headworks.unit import Unit
from headworks.unit.outbox import reading


class Colour(str):
    """Like a member of a string enum."""

    __slots__ = ()

    def __str__(self) -> str:
        return "Colour.RED"


class Level(enum.IntEnum):
    HIGH = 3


class Index:
    """Like a numpy integer."""

    def __index__(self) -> int:
        return 2**60 + 1


WRONG: dict[str, Callable[[Unit], Any]] = {
    "64 bits": lambda unit: unit.value("a", 2**70),
    "4096 characters": lambda unit: unit.value("b", "x" * 5000),
    "letters, digits": lambda unit: unit.value("bad*name", 1),
    "to a dict": lambda unit: unit.value("a", {"b": 1}),  # type: ignore[arg-type]
    "to a list": lambda unit: unit.values({"good": 1, "a": [1]}),  # type: ignore[dict-item]
    "to a bytes": lambda unit: unit.value("a", b"12"),  # type: ignore[arg-type]
    "and 1 more of 3": lambda unit: unit.values({"good": 1, "a*": 1, "b*": 1}),
    "good, uncertain or bad": lambda unit: unit.value("a", 1, quality="great"),
    "seconds since the epoch": lambda unit: unit.value("a", 1, at=float("nan")),
    "as a time": lambda unit: unit.values({}, at="now"),  # type: ignore[arg-type]
    "bytes, a string or a JSON": lambda unit: unit.report({1, 2}),
    "within 1 MiB": lambda unit: unit.report(b"x" * (1 << 20) + b"!"),
}


@pytest.mark.parametrize("says", WRONG)
def test_a_wrong_argument_is_refused_at_once(says: str) -> None:
    with pytest.raises(Refused) as caught:
        WRONG[says](Unit("", ""))
    assert says in str(caught.value) and caught.value.hint


@pytest.mark.parametrize(
    ("given", "said"),
    [
        (Decimal("1.5"), 1.5), (Colour("red"), "red"), (Level.HIGH, 3), (Index(), 2**60 + 1), (True, True),
        (None, None), (2**64 - 1, 2**64 - 1), (Decimal("NaN"), None), (float("inf"), None),
    ],
)  # fmt: skip
def test_readings_are_normalised_to_builtin_types(given: Any, said: Any) -> None:
    _, value, _, quality = reading("a", given, 1.0, "good")
    assert value == said and type(value) is type(said)
    assert quality == ("bad" if said is None and given is not None else "good")
