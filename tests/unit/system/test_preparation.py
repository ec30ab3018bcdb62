"""A start that blocks on unresponsive files does not delay other starts."""

import asyncio
import threading

from headworks.model.state import State
from headworks.system.runs import preparation
from headworks.system.runs.preparation import Preparation
from support.waiting import TIMEOUT_S, until, wait_for_async


class _Drive:
    """A network drive on which the units `away…` block until it recovers."""

    def __init__(self) -> None:
        self.is_back = threading.Event()
        self.asked: list[str] = []

    def make(self, _: State, run: str) -> str:
        self.asked.append(run)
        if run.startswith("away"):
            assert self.is_back.wait(60)
        return f"{run} is ready"

    def prepare(self) -> Preparation[str]:
        return Preparation(self.make, lambda run: f"{run} gets no answer")


def test_a_hung_file_does_not_block_other_starts() -> None:
    drive = _Drive()

    async def scenario() -> None:
        preparing = drive.prepare()
        prepared = await preparing.prepare(State(), ["a#1", "away#1", "b#1"])
        assert (prepared["a#1"].result(), prepared["b#1"].result()) == ("a#1 is ready", "b#1 is ready")
        assert not prepared["away#1"].done()
        later = await preparing.prepare(State(), ["c#1"])
        assert later["c#1"].result() == "c#1 is ready"
        drive.is_back.set()
        assert await asyncio.wrap_future(prepared["away#1"]) == "away#1 is ready"

    asyncio.run(scenario())


def test_a_hung_start_fails_and_its_retry_takes_no_thread(monkeypatch) -> None:
    monkeypatch.setattr(preparation, "PREPARE_TIMEOUT_S", 0.1)
    drive = _Drive()

    async def scenario() -> None:
        preparing = drive.prepare()
        first = (await preparing.prepare(State(), ["away#1"]))["away#1"]
        assert await asyncio.wrap_future(first) == "away#1 gets no answer"
        again = await preparing.prepare(State(), ["away#2", "b#1"])
        assert again["away#2"].result() == "away#2 gets no answer"
        assert again["b#1"].result() == "b#1 is ready"
        assert drive.asked == ["away#1", "b#1"]
        drive.is_back.set()

        async def is_ready() -> bool:
            prepared = await preparing.prepare(State(), ["away#3"])
            return prepared["away#3"].result() == "away#3 is ready"

        await wait_for_async(is_ready)

    asyncio.run(scenario())


def test_a_start_expires_only_after_an_extension_ends(monkeypatch) -> None:
    monkeypatch.setattr(preparation, "PREPARE_TIMEOUT_S", 0.01)
    drive = _Drive()
    extensions = [True] * 6

    async def scenario() -> None:
        preparing = Preparation(drive.make, lambda _: "expired", lambda: bool(extensions) and extensions.pop())
        result = (await preparing.prepare(State(), ["away#1"]))["away#1"]
        assert await asyncio.wrap_future(result) == "expired"
        assert not extensions
        drive.is_back.set()

    asyncio.run(scenario())


def test_a_cancelled_request_does_not_block_later_requests() -> None:
    drive = _Drive()

    async def scenario() -> None:
        preparing = drive.prepare()
        waiting = asyncio.ensure_future(preparing.prepare(State(), ["away#1"]))
        await until(lambda: drive.asked, "the first start")
        waiting.cancel()
        await asyncio.wait([waiting])
        drive.is_back.set()
        async with asyncio.timeout(TIMEOUT_S):
            prepared = await preparing.prepare(State(), ["a#1"])
        assert prepared["a#1"].result() == "a#1 is ready"

    asyncio.run(scenario())


def test_thousands_of_starts_are_prepared_in_order() -> None:
    drive, runs = _Drive(), [f"unit{n}#1" for n in range(5000)]

    async def scenario() -> None:
        preparing = drive.prepare()
        parts = await asyncio.gather(*(preparing.prepare(State(), runs[at : at + 50]) for at in range(0, 5000, 50)))
        assert [run for part in parts for run in part] == drive.asked == runs

    asyncio.run(scenario())
