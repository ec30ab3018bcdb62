"""The loop's decisions are carried out, whatever happens to the connection to boot."""

import asyncio
import threading
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

from headworks.model.actions import Spawn
from headworks.model.events import RunEnded
from headworks.model.state import Exit, State
from headworks.system.assemble import assemble
from headworks.system.boot.connection import BootConnection
from headworks.system.loop.controller import Controller
from headworks.system.runs import effects
from headworks.system.runs.preparation import Preparation
from support.waiting import TIMEOUT_S


class _Boot:
    async def spawn_many(self, specs: list[dict[str, Any]]) -> list[dict[str, Any]]:
        assert not specs
        return []

    async def call(self, op: str, **fields: Any) -> dict[str, Any]:
        return {"runs": [], "listeners": {}}


def test_boot_may_be_replaced_while_starts_are_prepared(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    runs = [f"main/{name}#1" for name in "abc"]
    has_begun, may_go_on, all_told = threading.Event(), threading.Event(), threading.Event()
    reported = list[Any]()

    def prepare(state: State, run: str) -> RunEnded:
        has_begun.set()
        may_go_on.wait(TIMEOUT_S)
        return RunEnded(run, Exit(cause="spawn"))

    def report(_: Controller, *events: Any) -> None:
        reported.extend(event for event in events if isinstance(event, RunEnded))
        if len(reported) >= len(runs):
            all_told.set()

    async def scenario() -> None:
        async with AsyncExitStack() as closing:
            parts = await assemble(tmp_path, closing)
            parts.controller.effects.perform(State(), [Spawn(run, run.partition("#")[0]) for run in runs])
            assert await asyncio.to_thread(has_begun.wait, TIMEOUT_S)
            for seen in parts.boot_connection.on_seen:
                await seen(_Boot(), set())  # type: ignore[arg-type]
            may_go_on.set()
            assert await asyncio.to_thread(all_told.wait, TIMEOUT_S)

    monkeypatch.setattr(effects, "Preparation", lambda make, *others: Preparation(prepare, *others))
    monkeypatch.setattr(Controller, "report", report)
    monkeypatch.setattr(BootConnection, "boot", _Boot())
    asyncio.run(scenario())
    assert [event.run for event in reported] == runs
