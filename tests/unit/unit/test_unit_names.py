"""The synchronous and asyncio unit APIs offer the same functions."""

import asyncio
import inspect

from headworks import unit
from headworks.unit import aio


def parameters(of: object) -> list[str]:
    return list(inspect.signature(of).parameters) if callable(of) else []


def test_the_asyncio_api_matches_the_synchronous_api() -> None:
    plain = {name for name in unit.__all__ if name.islower()}
    assert plain | {"Shared"} == set(aio.__all__)
    for name in plain - {"pushes"}:  # it can listen for another unit than this one
        assert parameters(getattr(aio, name)) == parameters(getattr(unit, name)), name
    for name, method in vars(unit.Shared).items():
        if name[0] != "_":
            assert parameters(getattr(aio.Shared, name)) == parameters(method), name


def test_next_push_returns_none_without_a_platform() -> None:
    assert asyncio.run(aio.next_push(0.0)) is None
