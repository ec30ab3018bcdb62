"""The guarantees of every engine for values (src/headworks/values/__init__.py)."""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.values import Changes, Engine, Reading, Watch
from headworks.values.embedded import open_values
from headworks.values.redis import VALUES, RedisMirror
from support.redis import Server, redis_server
from support.waiting import wait_for_async

NAMES = 300


@pytest.fixture(scope="module")
def redis() -> Iterator[Server]:
    with redis_server() as server:
        yield server


@pytest.fixture(params=["embedded", "redis"])
def engine(tmp_path: Path, request: pytest.FixtureRequest) -> Callable[[Callable[[Engine], Awaitable[None]]], None]:
    """Run a test's coroutine with an open engine. Repeated calls use the same directory."""
    server: Server | None = request.getfixturevalue("redis") if request.param == "redis" else None
    if server is not None:
        server.run("flushall")

    def run(body: Callable[[Engine], Awaitable[None]]) -> None:
        async def whole() -> None:
            values = await open_values(tmp_path)
            mirror = None if server is None else RedisMirror(values, server.url)
            try:
                await asyncio.wait_for(body(values), 60)
                if server is not None and mirror is not None:  # in the end Redis has the same
                    await wait_for_async(lambda: asyncio.sleep(0, not mirror.waiting), "Redis to have all")
                    there = json.loads(server.run("--json", "hgetall", VALUES))
                    own = {reading.name: reading.value for reading in await values.list(limit=10**6)}
                    assert {name: json.loads(text)[0] for name, text in there.items()} == own
            finally:
                if mirror is not None:
                    await mirror.close()
                await values.close()

        asyncio.run(whole())

    return run


async def read(watch: Watch, until: Callable[[Changes], bool]) -> list[Changes]:
    """Batches up to the first for which `until` holds."""
    received = [await watch.next()]
    while not until(received[-1]):
        received.append(await watch.next())
    return received


def test_a_value_is_the_reading_that_arrived_last(engine) -> None:
    async def body(values: Engine) -> None:
        written = await values.set([Reading("level", 1.5, 100.0), Reading("level", 1.6, 50.0, "uncertain")], "plc")
        assert (written.taken, written.refused) == (2, {})
        [value] = await values.get(["level", "nothing"])
        assert (value.name, value.value, value.at, value.quality, value.by) == ("level", 1.6, 50.0, "uncertain", "plc")

        before = time.time()
        await values.set([Reading("pump", True), Reading("recipe", "Weiß 7"), Reading("gone", None, quality="bad")], "")
        pump, recipe, gone = await values.get(["pump", "recipe", "gone"])
        assert (pump.value, recipe.value, gone.value) == (True, "Weiß 7", None)
        assert before - 1 <= pump.at <= time.time() + 1
        assert value.seq < pump.seq < recipe.seq

    engine(body)


def test_a_bad_reading_does_not_stop_the_good_ones(engine) -> None:
    async def body(values: Engine) -> None:
        batch = [Reading("a", 1), Reading("", 2), Reading("b c\n", 3), Reading("d", "x" * 100_000), Reading("e", 5)]
        batch += [Reading("e", 2**70), Reading("e", -(2**63) - 1)]
        written = await values.set(batch, "")
        assert written.taken == 2
        assert set(written.refused) == {"", "b c\n", "d", "e"} and all(written.refused.values())
        assert [value.name for value in await values.list()] == ["a", "e"]

    engine(body)


def test_names_are_listed_in_order_by_pattern_and_in_pages(engine) -> None:
    async def body(values: Engine) -> None:
        await values.set([Reading(f"plc.{number:03d}", number) for number in reversed(range(50))], "")
        await values.set([Reading("host.cpu", 3.0), Reading("host.temperature", 40.0)], "")
        assert [value.name for value in await values.list(["host.*"])] == ["host.cpu", "host.temperature"]
        assert [value.name for value in await values.list(["*.temperature", "plc.00[12]"])] == [
            "host.temperature", "plc.001", "plc.002",
        ]  # fmt: skip
        first = await values.list(["plc.*"], limit=30)
        rest = await values.list(["plc.*"], after=first[-1].name)
        assert [value.value for value in first + rest] == list(range(50))
        assert await values.forget(["host.cpu", "never"]) == 1
        assert await values.get(["host.cpu"]) == []

    engine(body)


def test_a_watcher_gets_current_values_and_then_every_reading(engine) -> None:
    async def body(values: Engine) -> None:
        await values.set([Reading("plc.a", 1), Reading("other", 1)], "")
        watch = await values.watch(["plc.*"])
        assert [(value.name, value.value) for value in (await watch.next()).values] == [("plc.a", 1)]
        for number in range(5):
            await values.set([Reading("plc.new", number), Reading("other", number)], "")
        batches = await read(watch, lambda changes: bool(changes.values) and changes.values[-1].value == 4)
        assert [value.value for changes in batches for value in changes.values] == [0, 1, 2, 3, 4]
        assert not any(changes.lost for changes in batches)

        asking = asyncio.ensure_future(watch.next())
        await values.set([Reading("plc.a", 2)], "")
        assert [value.value for value in (await asking).values] == [2]
        watch.close()
        assert values.statistics()["watches"] == 0

    engine(body)


def test_watchers_are_notified_when_the_engine_closes(tmp_path: Path) -> None:
    async def body() -> None:
        values = await open_values(tmp_path)
        watch = await values.watch()
        await watch.next()
        waiting = asyncio.ensure_future(watch.next())
        await asyncio.sleep(0)
        await values.close()
        with pytest.raises(Unavailable):
            await asyncio.wait_for(waiting, 60)

    asyncio.run(body())


def test_a_new_watcher_gets_a_response_even_without_values(engine) -> None:
    async def body(values: Engine) -> None:
        assert await (await values.watch(["none.*"])).next() == Changes([])

    engine(body)


@pytest.mark.parametrize("names", [3, 12_000])
def test_a_slow_watcher_loses_the_oldest_readings_and_gets_their_count(engine, names: int) -> None:
    """The newest reading of every name still arrives, in order."""

    async def body(values: Engine) -> None:
        watch = await values.watch(["n.*"])
        await watch.next()
        rounds = 60_000 // names
        for number in range(rounds):
            await values.set([Reading(f"n.{name}", number) for name in range(names)], "")
        await values.set([Reading("n.end", -1)], "")
        batches = await read(watch, lambda changes: bool(changes.values) and changes.values[-1].name == "n.end")
        received = [value for changes in batches for value in changes.values]
        lost = sum(changes.lost for changes in batches)
        assert lost > 0 and len(received) + lost == names * rounds + 1
        assert [value.seq for value in received] == sorted(value.seq for value in received)
        newest = {value.name: value.value for value in received}
        assert newest == {**{f"n.{name}": rounds - 1 for name in range(names)}, "n.end": -1}
        assert len(received) <= 4 * names + 20_000

    engine(body)


def test_values_outlive_a_restart(engine) -> None:
    async def write(values: Engine) -> None:
        await values.set([Reading(f"n{number}", number / 7, 1000.0 + number) for number in range(NAMES)], "plc")

    async def look(values: Engine) -> None:
        listing = await values.list(limit=NAMES + 1)
        assert {value.name: (value.value, value.at, value.by) for value in listing} == {
            f"n{number}": (number / 7, 1000.0 + number, "plc") for number in range(NAMES)
        }
        last = max(value.seq for value in listing)
        await values.set([Reading("n0", 0)], "")
        assert (await values.get(["n0"]))[0].seq > last

    engine(write)
    engine(look)
