"""Values mirrored to Redis: platforms see each other's readings, and none is lost during a Redis outage."""

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from headworks.values import Reading
from headworks.values.embedded import Embedded, open_values
from headworks.values.redis import READINGS, VALUES, RedisMirror
from support.redis import Server, redis_server
from support.sizes import size
from support.waiting import wait_for_async

COUNT = size("REDIS_READINGS", 50_000)


@pytest.fixture(scope="module")
def redis() -> Iterator[Server]:
    with redis_server() as server:
        yield server


@asynccontextmanager
async def shared(folder: Path, url: str) -> AsyncIterator[tuple[Embedded, RedisMirror]]:
    values = await open_values(folder)
    mirror = RedisMirror(values, url)
    try:
        yield values, mirror
    finally:
        await mirror.close()
        await values.close()


async def value_of(values: Embedded, name: str) -> object:
    current = await values.get([name])
    return current[0].value if current else None


def sees(values: Embedded, name: str, value: object) -> Callable[[], object]:
    async def look() -> bool:
        return await value_of(values, name) == value

    return look


def test_two_platforms_see_the_same_values(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        async with AsyncExitStack() as stack:
            first, _ = await stack.enter_async_context(shared(tmp_path / "one", redis.url))
            await first.set([Reading("level", 1.5, 100.0, "uncertain"), Reading("recipe", "Weiß 7")], "plc")
            await wait_for_async(lambda: asyncio.to_thread(redis.run, "hget", VALUES, "recipe"))
            other, _ = await stack.enter_async_context(shared(tmp_path / "other", redis.url))
            await wait_for_async(sees(other, "recipe", "Weiß 7"))
            [level] = await other.get(["level"])
            assert (level.value, level.at, level.quality, level.by) == (1.5, 100.0, "uncertain", "plc")
            watch = await first.watch(["pump"])
            await watch.next()
            await other.set([Reading("pump", True)], "hw")
            assert [(change.value, change.by) for change in (await watch.next()).values] == [(True, "hw")]
            await other.forget(["level"])
            await wait_for_async(lambda: asyncio.to_thread(lambda: redis.run("hexists", VALUES, "level") == "0"))
            await wait_for_async(sees(first, "level", None))

    asyncio.run(body())


def test_no_reading_is_lost_during_a_redis_outage(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        redis.run("flushall")
        redis.run("config", "set", "appendfsync", "always")  # by default, a kill can lose acknowledged writes
        async with shared(tmp_path, redis.url) as (values, mirror):
            for start in range(0, COUNT, 1000):
                if start == COUNT // 2:
                    await asyncio.to_thread(redis.kill)
                    await wait_for_async(lambda: asyncio.sleep(0, mirror.trouble), "a reason")
                await values.set([Reading(f"n{number % 100}", number) for number in range(start, start + 1000)], "plc")
                await asyncio.sleep(0)
            assert mirror.waiting and "127.0.0.1" in mirror.trouble and "sesame" not in mirror.trouble
            await asyncio.to_thread(redis.start)
            await wait_for_async(
                lambda: asyncio.sleep(0, not mirror.waiting and not mirror.trouble), "Redis to have all"
            )
        entries = redis.run("--json", "xrange", READINGS, "-", "+")
        numbers = [reading[1] for _, fields in json.loads(entries) for reading in json.loads(fields[3])]
        assert list(dict.fromkeys(numbers)) == list(range(COUNT))

    asyncio.run(body())


def test_the_stream_has_a_limit_in_bytes_and_a_slow_reader_gets_the_latest_values(
    redis: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headworks.values.redis.KEPT_BYTES_MAX", 100_000)
    monkeypatch.setattr("headworks.values.redis.BATCH_MAX", 1000)

    async def body() -> None:
        redis.run("flushall")
        async with (
            shared(tmp_path / "one", redis.url) as (first, mirror),
            shared(tmp_path / "two", redis.url) as (two, slow),
        ):
            await first.set([Reading("first", 0)], "plc")
            await wait_for_async(sees(two, "first", 0))
            go_on, take = asyncio.Event(), slow._take

            async def later(*what: Any) -> None:
                await go_on.wait()
                await take(*what)

            monkeypatch.setattr(slow, "_take", later)
            await first.set([Reading("first", 1)], "plc")
            await wait_for_async(lambda: asyncio.sleep(0, not mirror.waiting))
            await first.set([Reading("rare", 7), *(Reading("often", number) for number in range(30_000))], "plc")
            await wait_for_async(lambda: asyncio.sleep(0, not mirror.waiting))
            assert int(redis.run("memory", "usage", READINGS, "samples", "0")) < 200_000
            go_on.set()
            await wait_for_async(sees(two, "rare", 7))

    asyncio.run(body())


def test_a_batch_whose_response_was_lost_is_added_once(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        redis.run("flushall")
        async with shared(tmp_path, redis.url) as (values, mirror):
            await values.set([Reading("level", 1)], "plc")
            await wait_for_async(lambda: asyncio.sleep(0, not mirror.waiting))
            await mirror._send(await values.get(["level"]))
            assert redis.run("xlen", READINGS) == "1"

    asyncio.run(body())


def test_redis_is_repopulated_after_data_loss(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        async with shared(tmp_path, redis.url) as (values, mirror):
            await values.set([Reading("recipe", "stout")], "plc")
            await wait_for_async(lambda: asyncio.to_thread(lambda: "cmd=xread " in redis.run("client", "list")))
            await wait_for_async(lambda: asyncio.sleep(0, not mirror.waiting))
            redis.run("flushall")
            redis.kill()
            await wait_for_async(lambda: asyncio.sleep(0, mirror.trouble), "a reason")
            await asyncio.to_thread(redis.start)
            await wait_for_async(lambda: asyncio.to_thread(redis.run, "hget", VALUES, "recipe"))

    asyncio.run(body())


def test_invalid_and_stale_values_in_redis_are_harmless(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        redis.run("hset", VALUES, "junk", "no json", "level", '[1, 100, "good", "plc"]', "flow", '[2, 100, "good", ""]')
        values = await open_values(tmp_path)
        await values.set([Reading("level", 5, 200.0)], "plc")
        await values.close()
        async with shared(tmp_path, redis.url) as (values, _):
            await wait_for_async(sees(values, "flow", 2))
            await wait_for_async(lambda: asyncio.to_thread(lambda: redis.run("hget", VALUES, "level").startswith("[5")))
            assert await value_of(values, "level") == 5

    asyncio.run(body())


def test_the_problem_clears_when_redis_recovers_even_without_readings(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        async with shared(tmp_path, redis.url) as (_, mirror):
            await wait_for_async(lambda: asyncio.to_thread(lambda: "cmd=xread " in redis.run("client", "list")))
            await asyncio.to_thread(redis.kill)
            await wait_for_async(lambda: asyncio.sleep(0, mirror.trouble), "a reason")
            await asyncio.to_thread(redis.start)
            await wait_for_async(lambda: asyncio.sleep(0, not mirror.trouble), "Redis to be used again")

    asyncio.run(body())


def test_the_engine_can_be_closed_at_any_moment(redis: Server, tmp_path: Path) -> None:
    """Includes closing during a connection attempt, when the client swallows a cancellation."""

    async def body() -> None:
        values = await open_values(tmp_path)
        for step in range(60):
            mirror = RedisMirror(values, redis.url)
            await asyncio.sleep(step * 0.0001)
            async with asyncio.timeout(10):
                await mirror.close()
        await values.close()

    asyncio.run(body())


def test_a_wrong_password_is_reported(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        async with shared(tmp_path, redis.url.replace("open", "shut")) as (values, mirror):
            await values.set([Reading("level", 1)], "")
            await wait_for_async(lambda: asyncio.sleep(0, mirror.trouble), "a reason")
            assert await value_of(values, "level") == 1

    asyncio.run(body())


def test_a_password_among_the_options_is_not_shown(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        async with shared(tmp_path, f"redis://{redis.url.rpartition('@')[2]}?password=shut") as (_, mirror):
            reason = await wait_for_async(lambda: asyncio.sleep(0, mirror.trouble), "a reason")
            assert "authentication failed; check the password" in reason and "shut" not in reason

    asyncio.run(body())


def test_a_delayed_duplicate_batch_is_ignored(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        redis.run("flushall")
        async with shared(tmp_path, redis.url) as (values, mirror):
            sent = []
            for level in (1, 2):
                await values.set([Reading("level", level)], "plc")
                await wait_for_async(lambda: asyncio.sleep(0, not mirror.waiting))
                sent.append((mirror._batches, await values.get(["level"])))
            mirror._batches, first = sent[0]
            await mirror._send(first)
            assert redis.run("hget", VALUES, "level").startswith("[2,")

    asyncio.run(body())


@pytest.mark.parametrize("forgets", [False, True])
def test_concurrent_updates_from_two_platforms_converge(forgets: bool, redis: Server, tmp_path: Path) -> None:
    async def meet(one: Embedded, two: Embedded, turn: int) -> None:
        for writer, reader, name in ((one, two, "a"), (two, one, "b"), (one, two, "c")):
            await writer.set([Reading(name, turn)], "plc")
            await wait_for_async(sees(reader, name, turn))

    async def body() -> None:
        redis.run("flushall")
        async with shared(tmp_path / "one", redis.url) as (one, _), shared(tmp_path / "two", redis.url) as (two, _):
            await one.set([Reading("setpoint", 0)], "hw")
            await meet(one, two, 1)
            await one.set([Reading("setpoint", 1)], "hw")
            await (two.forget(["setpoint"]) if forgets else two.set([Reading("setpoint", 2)], "hw"))
            await meet(one, two, 2)
            last = json.loads(redis.run("hget", VALUES, "setpoint") or "[null]")[0]
            assert [await value_of(each, "setpoint") for each in (one, two)] == [last, last]

    asyncio.run(body())


@pytest.mark.parametrize("wrong", ['[1, 100, "GOOD", ""]', '[[1], 100, "good", ""]', '[1, "nan", "good", ""]'])
def test_an_invalid_value_in_redis_does_not_corrupt_the_copy_on_disk(wrong: str, redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        redis.run("flushall")
        redis.run("hset", VALUES, "wrong", wrong, "flow", '[2, 100, "good", ""]')
        async with shared(tmp_path, redis.url) as (values, _):
            await wait_for_async(sees(values, "flow", 2))
            redis.run("xadd", READINGS, "*", "readings", f'[["wrong", {wrong[1:]}, ["flow", 3, 101, "good", ""]]')
            await wait_for_async(sees(values, "flow", 3))
        values = await open_values(tmp_path)
        assert [reading.name for reading in await values.list()] == ["flow"]
        await values.close()

    asyncio.run(body())


def test_response_format_options_are_harmless(redis: Server, tmp_path: Path) -> None:
    async def body() -> None:
        redis.run("flushall")
        redis.run("hset", VALUES, "flow", '[2, 100, "good", ""]')
        async with shared(tmp_path, f"{redis.url}?protocol=3&decode_responses=true") as (values, _):
            await wait_for_async(sees(values, "flow", 2))
            redis.run("xadd", READINGS, "*", "readings", '[["flow", 3, 101, "good", ""]]')
            await wait_for_async(sees(values, "flow", 3))

    asyncio.run(body())
