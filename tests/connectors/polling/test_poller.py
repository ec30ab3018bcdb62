"""The poller's scaling, and its handling of drivers that misbehave."""

import asyncio
import json
import random
import threading
from contextlib import closing, suppress
from decimal import Decimal
from fractions import Fraction

import pytest

from headworks.connector_api.lists.device_lists import pack
from headworks.connector_api.polling.devices import resolve_stage
from headworks.connector_api.polling.fields import PolledField, split_definition
from headworks.drivers import Bad, Driver, DriverOption, Point, Suspect
from headworks.model.stage.specs import StageSpec
from headworks.records.doubtful_readings import rating_of
from headworks.stage.polling.source import PolledSource
from support.routes import route
from support.waiting import wait_for


class Scripted(Driver):
    """The address of a point is its type."""

    default_port = 1

    def __init__(self, respond):
        self.respond = respond

    def point(self, address, options):
        return Point(address, {"bool": bool, "int": int, "float": float, "str": str}[address])

    async def connect(self, device):
        return self

    async def read(self, device, points):
        return self.respond(device)

    async def close(self):
        raise RuntimeError("a failure to close is ignored")


def source_of(respond, definition="int", devices=1):
    rows = [{"name": f"d{number}", "host": f"127.0.0.{number + 1}"} for number in range(devices)]
    spec = StageSpec("plugin:test://*?every=20ms", ("out",), fields=(("a", definition),), devices=pack(rows))
    stage, driver = route(source=spec.source, spec=spec), Scripted(respond)
    return PolledSource(stage, driver, resolve_stage(driver, stage.source, spec, "test").checked())


@pytest.mark.parametrize(
    ("definition", "result", "stored", "problem"),
    [
        ("int * 0.1", 3, 0.3, ""),
        ("int * 10 - 5", 2**59, 10 * 2**59 - 5, ""),
        ("float", 3, 3.0, ""),
        ("float", -0.0, 0.0, ""),
        ("float - 273.15", Decimal("300.25"), 27.1, ""),
        ("bool", False, False, ""),
        ("int", None, None, ""),
        ("int * 2", Suspect(4, "overrange"), 8, "overrange"),
        ("int", Bad("a\nb\x1b[2J\ud800"), None, "a\\nb?"),
        ("int", "12", None, "type str instead of int"),
        ("int", 1.5, None, "type float instead of int"),
        ("float", True, None, "type bool instead of float"),
        ("int", 2**63, None, "64 bits"),
        ("float", 10**400, None, "finite"),
        ("float * 2", float("nan"), None, "finite"),
        ("str", "x" * 4097, None, "4,096 bytes"),
        ("str", "\ud800", None, "surrogates"),
    ],
    ids=lambda value: ascii(value)[:20],
)
def test_a_result_is_scaled_or_bad(definition, result, stored, problem):
    (record,), (_, row), _ = source_of(lambda _: {"a": result}, definition).sample()
    quality = "bad" if stored is None else "uncertain" if isinstance(result, Suspect) else "good"
    assert repr(json.loads(record.value)) == repr({"a": stored, "quality": quality})
    assert (rating_of(record).quality, rating_of(record).of({"a"})) == ("good", quality)
    assert row[:4] == ["d0", "127.0.0.1:1", "a", definition]
    assert problem in row[-1] and bool(problem) == bool(row[-1])


def test_scaling_equals_exact_arithmetic():
    chance = random.Random(0)
    for _ in range(2000):
        raw, scale, offset = chance.getrandbits(32), f"0.{chance.randrange(1, 9999):04}", f"{chance.randrange(999)}.5"
        _, *scaling = split_definition(f"TT-101 * {scale} - {offset}")
        assert PolledField(Point("", int), *scaling).reading(raw) == float(raw * Fraction(scale) - Fraction(offset))


@pytest.mark.parametrize("text", ["", "* 2", "A * 0", "A * 0,1", "A / 10", "A + 1 * 2", "A * .5", "A - 1,5"])
def test_malformed_scaling_is_not_taken_for_an_address(text):
    with pytest.raises(ValueError):
        split_definition(text)


def test_random_definitions_are_rejected_or_usable():
    chance, accepted = random.Random(0), 0
    for _ in range(5000):
        with suppress(ValueError):
            address, *scaling = split_definition("".join(chance.choices([*"A*+-.19e \n²", " * ", "9e99"], k=5)))
            assert address and PolledField(Point(address), *scaling).reading(1) is not None
            accepted += 1
    assert accepted > 100


@pytest.mark.parametrize(
    ("outcome", "warning"),
    [
        (KeyError("x"), "the driver raised KeyError"),
        (asyncio.CancelledError(), "the driver raised CancelledError"),
        (SystemExit(1), "the driver raised SystemExit"),
        (EOFError(), "the connection was closed"),
        ([1], "instead of a mapping"),
        ({}, "no result from the driver for a"),
    ],
)
def test_a_faulty_driver_fails_only_that_device(outcome, warning):
    def respond(device):
        if device.name == "d0":
            return {"a": 1}
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    with closing(source_of(respond, devices=2)) as source:
        records = []
        wait_for(lambda: records.extend(source.receive(0.1)) or len(records) >= 8)
        assert {(record.key, json.loads(record.value)["a"]) for record in records} == {(b"d0", 1), (b"d1", None)}
        assert warning in source.warning and "d0" not in source.warning


@pytest.mark.parametrize(
    ("query", "cells", "problem"),
    [
        ("", {"drop": 2, "serial_no": 7}, ""),
        ("", {"station": "North"}, ""),
        ("", {"chamber": 2}, "may hold"),
        ("?drop=1", {"drop_no": 2}, ""),
        ("", {"drop_no": 2}, "may hold"),
        ("", {"bus_address": "02"}, "may hold"),
        ("?drop=1", {"drop": None}, "no valid `drop`"),
        ("", {"drop": "#REF!"}, "no valid `drop`"),
        ("", {"drop": 1.1}, "fractions"),
        ("", {"password": "text"}, "cannot differ"),
    ],
)
def test_a_column_that_could_select_another_device_is_refused(query, cells, problem):
    driver = Scripted(None)
    driver.options = {"drop": DriverOption(default="1", per_device=True), "password": DriverOption()}
    spec = StageSpec(f"plugin:test://*{query}", ("out",), devices=pack([{"name": "a", "host": "127.0.0.1", **cells}]))
    problems = resolve_stage(driver, route(source=spec.source).source, spec, "test").problems
    assert [problem in reported.message for reported in problems] == ([True] if problem else [])


def test_a_blocked_event_loop_is_reported(monkeypatch):
    monkeypatch.setattr("headworks.stage.polling.source.STALLED_S", 0.2)
    released = threading.Event()
    with closing(source_of(lambda _: released.wait() and {"a": 1})) as source:
        wait_for(lambda: not source.receive(0.1) and "stalled" in source.warning)
        released.set()
        wait_for(lambda: source.receive(0.1) and not source.warning)
