"""The system process exits when time zone rules change, so that its successor loads them."""

import asyncio
import zoneinfo
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.model.scheduling.triggers import Cron
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import State
from headworks.system.scheduling.time_zone_updates import watch_rules
from support.waiting import wait_for_async


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """Python's time zone directory."""
    before = zoneinfo.TZPATH
    zoneinfo.reset_tzpath([str(tmp_path)])
    yield tmp_path
    zoneinfo.reset_tzpath(before)


def test_only_changed_rules_of_a_zone_in_use_end_the_process(folder: Path) -> None:
    unit = UnitSpec("main", "daily", "task", ("x",), "/", triggers=(Cron("0 6 * * *", "Here"),))
    looks, left = [], []

    def state() -> State:
        looks.append(len(left))
        return State(spec=PlatformSpec("p", {"main/daily": unit}))

    async def test() -> None:
        watch = asyncio.create_task(watch_rules(state, lambda: left.append("left"), every_s=0.001))

        async def looked_again(since: int) -> bool:
            return len(looks) > since + 2

        await wait_for_async(lambda: looked_again(0), "the first looks")
        (folder / "Elsewhere").write_bytes(b"other rules")
        (folder / "Here").write_bytes(b"summer time")  # the same again, in a new file
        since = len(looks)
        await wait_for_async(lambda: looked_again(since), "more looks")
        assert not left
        (folder / "Here").write_bytes(b"no summer time any more")
        await asyncio.wait_for(watch, 60)
        assert left == ["left"]

    (folder / "Here").write_bytes(b"summer time")
    asyncio.run(test())
