"""The store's change journal resumes after its last record, even after changes that no process recorded."""

import asyncio
from pathlib import Path

import pytest

from headworks.store import Store
from headworks.system.journals.store_journal import StoreJournal
from headworks.system.loop.tasks import start_task
from support.store_memory import Memory
from support.streams import read_all
from support.waiting import wait_for_async


async def keep_until(store: Store, folder: Path, newest: bytes) -> list[tuple[bytes | None, bytes | None]]:
    """The journal's contents once it has this value and its writer has stopped."""
    journal = StoreJournal(store, folder)
    work = start_task(journal.run())

    async def found() -> bool:
        return read_all(folder)[-1].value == newest

    await wait_for_async(found, f"{newest!r} in the journal")
    work.cancel()
    await asyncio.wait([work])
    journal.close()
    return [(record.key, record.value) for record in read_all(folder)]


@pytest.mark.parametrize("is_forgotten", [False, True], ids=["known", "forgotten"])
def test_changes_during_journal_downtime_are_reported_once(tmp_path: Path, is_forgotten: bool) -> None:
    """If the history was compacted, each entry is reported with its current value, and deletions are missing."""

    async def test() -> None:
        store = Store(Memory())
        await store.put("/user/a", b"1")
        before = [(b"/user/a", b"1")]
        assert await keep_until(store, tmp_path, b"1") == before

        for value in (b"2", b"3"):
            await store.put("/user/b", value)
        await store.delete("/user/a")
        if is_forgotten:
            await store.compact(await store.put("/user/c", b"4"))
        else:
            await store.put("/user/c", b"4")
        missed = [(b"/user/b", b"2"), (b"/user/b", b"3"), (b"/user/a", None), (b"/user/c", b"4")]
        expected = [*before, *([missed[1], missed[3]] if is_forgotten else missed)]
        assert await keep_until(store, tmp_path, b"4") == expected

        await store.put("/user/d", b"5")
        assert await keep_until(store, tmp_path, b"5") == [*expected, (b"/user/d", b"5")]
        await store.close()

    asyncio.run(test())
