"""The queue of readings for Redis: its limit, and that data from Redis neither overtakes nor repeats them."""

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from headworks.values import Reading
from headworks.values.embedded import Embedded, open_values
from headworks.values.redis import READINGS, VALUES, RedisMirror
from support.redis import Server, redis_server
from support.store import asynchronous
from support.waiting import wait_for_async


@asynccontextmanager
async def mirrored(folder: Path) -> AsyncIterator[tuple[Embedded, RedisMirror, Server]]:
    """The mirror connects when the test first waits."""
    with redis_server() as redis:
        values = await open_values(folder)
        mirror = RedisMirror(values, redis.url)
        try:
            yield values, mirror, redis
        finally:
            await mirror.close()
            await values.close()


@asynchronous
async def test_queue_overflow_drops_and_counts_the_oldest_readings(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headworks.values.redis.WAITING_MAX", 2)
    async with mirrored(tmp_path) as (values, mirror, redis):
        await values.set([Reading("level", number) for number in range(5)], "plc")
        assert (mirror.waiting, mirror.lost) == (2, 3)
        await wait_for_async(lambda: asyncio.sleep(0, not mirror.waiting))
        ((_, fields),) = json.loads(redis.run("--json", "xrange", READINGS, "-", "+"))
        assert [reading[1] for reading in json.loads(fields[3])] == [3, 4]


@asynchronous
async def test_own_readings_are_not_echoed(tmp_path: Path) -> None:
    async with mirrored(tmp_path) as (values, mirror, redis):
        await wait_for_async(lambda: asyncio.to_thread(lambda: "cmd=xread " in redis.run("client", "list")))
        seen = list[str]()
        values.on_change.append(lambda changed, _: seen.extend(reading.name for reading in changed))
        await values.set([Reading("own", 1)], "plc")
        await wait_for_async(lambda: asyncio.sleep(0, not mirror.waiting))
        redis.run("xadd", READINGS, "*", "from", "other", "readings", '[["foreign", 2, 100, "good", "plc"]]')
        await wait_for_async(lambda: values.get(["foreign"]))
        assert seen == ["own", "foreign"]


@asynchronous
async def test_a_value_stays_deleted_while_its_deletion_is_in_flight(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def never(*_: Any) -> None:
        await asyncio.Event().wait()

    monkeypatch.setattr(RedisMirror, "_send", never)
    async with mirrored(tmp_path) as (values, _, redis):
        redis.run("hset", VALUES, "level", '[1, 100, "good", "plc"]', "flow", '[2, 100, "good", "plc"]')
        await values.set([Reading("level", 1, 100.0)], "plc")
        await values.forget(["level"])
        await wait_for_async(lambda: values.get(["flow"]))
        assert not await values.get(["level"])
