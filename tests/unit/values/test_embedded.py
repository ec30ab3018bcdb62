"""Behaviour specific to the embedded values engine: persistence and limits."""

import asyncio
import os
import threading
from pathlib import Path
from random import Random
from typing import Any

import pytest

from headworks.signals.limits import LASTS_S, value_limit_conditions
from headworks.values import Reading, embedded
from headworks.values.embedded import open_values
from headworks.values.types import ReadingColumns, matcher, matching_names


def test_a_truncated_snapshot_opens_as_empty(tmp_path: Path) -> None:
    async def body() -> None:
        values = await open_values(tmp_path)
        await values.set([Reading("a", 1)], "")
        await values.close()
        path = tmp_path / embedded.COPY_NAME
        assert path.stat().st_mode & 0o777 == 0o600
        os.truncate(path, path.stat().st_size // 2)
        values = await open_values(tmp_path)
        assert await values.list() == []
        await values.set([Reading("b", 2)], "")
        await values.close()
        assert [value.name for value in embedded.read(path).values] == ["b"]

    asyncio.run(body())


def test_a_lookup_in_sorted_names_finds_the_same_as_a_scan() -> None:
    chance = Random(0)
    names = sorted({"".join(chance.choices("ab.ü", k=chance.randint(1, 4))) for _ in range(200)})
    for _ in range(500):
        patterns = [
            "".join(chance.choices([*"ab.*?", "[ab]"], k=chance.randrange(4))) for _ in range(chance.randrange(4))
        ]
        after = chance.choice(["", *names[::40]])
        matches = matcher(patterns)
        assert list(matching_names(names, patterns, after)) == [
            name for name in names if name > after and matches(name)
        ]


def test_existing_names_stay_writable_at_the_name_limit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(embedded, "NAMES_MAX", 3)

    async def body() -> None:
        values = await open_values(tmp_path)
        written = await values.set([Reading(name, 1) for name in "abcd"], "main/in")
        assert written.taken == 3 and "3 names" in written.refused["d"]
        assert (await values.set([Reading("a", 2)], "")).taken == 1
        now_s = values.refused_s["main/in"]
        assert [item.id for item in value_limit_conditions(values.refused_s, now_s)] == ["values-limit:main/in"]
        assert not list(value_limit_conditions(values.refused_s, now_s + LASTS_S + 1))
        await values.forget(["a"])
        assert not list(value_limit_conditions(values.refused_s, now_s))
        await values.close()

    asyncio.run(body())


def test_columns_are_stored_like_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(embedded, "NAMES_MAX", 9)
    chance = Random(0)
    odd_values: list[Any] = [None, True, 7, 1 << 70, "on", "x" * 100_000]

    async def body() -> None:
        lazy, eager = engines = [await open_values(tmp_path / name) for name in ("lazy", "eager")]
        watches = list[embedded.WatchQueue]()
        for step in range(3000):
            names = chance.choices([*"abcdefghi", "j", "no*name"], [9] * 9 + [1, 1], k=chance.randrange(8))
            values = [chance.choice(odd_values) if chance.random() < 0.05 else chance.random() for _ in names]
            times = chance.choice([float(step), [chance.random() for _ in names]])
            columns = ReadingColumns(names, values, times, chance.choice(["bad", ["good"] * len(names)]))
            rows = list(map(Reading, *columns.fields()))
            is_columns = chance.random() < 0.9
            result = await (lazy.set_columns(columns, str(step)) if is_columns else lazy.set(rows, str(step)))
            assert result == await eager.set(rows, str(step))
            assert sum(size for _, size in lazy._values._batches.sizes) <= 3 * 9
            if watches:
                await asyncio.gather(*(engine.set([Reading("a", 1, 1.0)], "") for engine in engines))
                assert await watches[0].next() == await watches[1].next()
                while watches:
                    watches.pop().close()
            elif (event := chance.random()) < 0.05:
                watches = [await engine.watch() for engine in engines]
            elif event < 0.1:
                assert await lazy.forget(["b", "j"]) == await eager.forget(["b", "j"])
            elif event < 0.2:
                assert await lazy.list() == await eager.list() and await lazy.get(names) == await eager.get(names)
        for engine in engines:
            await engine.close()
        assert lazy.statistics() | {"copies": 0} == eager.statistics() | {"copies": 0}

    asyncio.run(body())
    assert len({(tmp_path / name / embedded.COPY_NAME).read_bytes() for name in ("lazy", "eager")}) == 1


def test_the_final_snapshot_is_not_overwritten_by_an_earlier_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The earlier snapshot is still being written to a busy disk at shutdown."""
    write, writing, go = embedded.write, threading.Event(), threading.Event()

    def slow(path: Path, copy: embedded.Copy) -> None:
        if not writing.is_set():
            writing.set()
            go.wait(60)
        write(path, copy)

    monkeypatch.setattr(embedded, "write", slow)

    async def body() -> None:
        values = await open_values(tmp_path)
        for value in range(3):
            await values.set([Reading("a", value)], "")
        first = asyncio.create_task(asyncio.to_thread(values._copies.flush))
        await asyncio.to_thread(writing.wait, 60)
        await values.set([Reading("b", 2)], "")
        last = asyncio.create_task(values.close())
        await asyncio.wait([last], timeout=0.2)
        go.set()
        await asyncio.gather(first, last)

    asyncio.run(body())
    assert [value.name for value in embedded.read(tmp_path / embedded.COPY_NAME).values] == ["a", "b"]
