"""A truncated response is marked as such, and explains how to get the rest."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode

import pytest
from starlette.requests import Request as Http

from headworks.model.events import HistoryEvent
from headworks.store import Store
from headworks.system.api.data import store as store_api
from headworks.system.journals import event_history as history_module
from headworks.system.journals.event_history import Batch, History
from support.store_memory import Memory


def _http(**query: str) -> Http:
    return Http({"type": "http", "method": "GET", "headers": [], "query_string": urlencode(query).encode()})


def test_store_entries_are_paginated(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        parts = SimpleNamespace(store=Store(Memory()))
        keys = [f"/user/{number:04d}" for number in range(950)]
        for key in keys:
            await parts.store.put(key, b"x")
        all_keys: list[str] = []
        for more, count in ((True, 400), (True, 400), (False, 150)):
            cursor = {"after": all_keys[-1]} if all_keys else {}
            answer = await store_api.entries(parts, _http(prefix="/user", **cursor))  # type: ignore[arg-type]
            assert (answer.more, len(answer.entries)) == (more, count)
            all_keys += [entry.key for entry in answer.entries]
        assert all_keys == keys

    monkeypatch.setattr(store_api, "ENTRIES_MAX", 400)
    asyncio.run(test())


def test_an_incomplete_history_search_is_flagged(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_module, "LOOK_BACK_MAX", 10_000)
    history = History(tmp_path)
    notes = tuple(HistoryEvent("Common", "main/web", 1.0, "text " * 40) for _ in range(1000))
    history._append([Batch(1, (), (HistoryEvent("Rare", "main/web", 1.0, ""),))])
    history._append([Batch(number, (), notes) for number in range(2, 32)])
    history.recent.extend(history._fresh)

    async def test() -> None:
        rare = await history.latest(5, lambda note: note.kind == "Rare")
        assert (list(rare), rare.more) == ([], True)
        monkeypatch.setattr(history_module, "LOOK_BACK_MAX", 100_000)
        rare = await history.latest(5, lambda note: note.kind == "Rare")
        assert (len(rare), rare.more) == (1, False)
        common = await history.latest(5000, lambda note: note.kind == "Common")
        assert (len(common), common.more) == (5000, False)
        await history.finish()

    asyncio.run(test())
