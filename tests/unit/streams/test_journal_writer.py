"""The journal writer never blocks its callers on the disk, and neither loses nor duplicates records."""

import asyncio
import sys
import threading
from typing import Any

import pytest

from headworks.errors import Refused, Unavailable
from headworks.streams.log import journal_writer
from headworks.streams.log.journal_writer import JournalWriter


class _Disk:
    """The written items, and the outcomes of the next attempts."""

    def __init__(self, *errors: Exception) -> None:
        self.errors, self.kept = list(errors), list[int]()

    def write(self, items: list[int]) -> None:
        if self.errors:
            raise self.errors.pop(0)
        self.kept += items


def test_items_are_written_in_order_after_a_full_disk_recovers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal_writer, "RETRY_S", 0.05)
    disk, messages, shown = _Disk(Unavailable("full"), Unavailable("full")), list[str](), list[int]()

    async def test() -> None:
        writer = JournalWriter(disk.write, then=shown.extend, log=messages.append)
        running = asyncio.create_task(writer.run())
        writer.put(1, 2)
        await writer.written(or_trouble=True)
        assert (disk.kept, shown, len(writer)) == ([], [], 2)
        writer.put(3)
        await writer.written()
        assert disk.kept == shown == [1, 2, 3] and len(writer) == 0
        running.cancel()

    asyncio.run(asyncio.wait_for(test(), 60))
    assert messages == ["full; retrying"], "once, however often it is tried"


def test_an_unwritable_item_does_not_block_others() -> None:
    disk, messages = _Disk(Refused("too large")), list[str]()
    writer = JournalWriter(disk.write, log=messages.append)
    writer.put(1)
    assert writer.flush() == [1]
    writer.put(2)
    writer.close()
    assert (disk.kept, messages) == ([2], ["too large; the entries were dropped"])


def test_items_beyond_the_queue_limit_are_dropped() -> None:
    disk = _Disk(Unavailable("full"))
    writer = JournalWriter(disk.write, waiting_max=2)
    assert [writer.put(number) for number in range(5)] == [True, True, False, False, False]
    writer.close()
    writer.close()
    assert disk.kept == [0, 1]


def test_the_final_write_waits_for_a_cancelled_write() -> None:
    begun, go, kept = threading.Event(), threading.Event(), list[int]()

    def slow(items: list[int]) -> None:
        begun.set()
        go.wait(60)
        kept.extend(items)

    async def test() -> None:
        writer = JournalWriter(slow)
        running = asyncio.create_task(writer.run())
        writer.put(1)
        await asyncio.to_thread(begun.wait, 60)
        running.cancel()
        writer.put(2)
        closing = asyncio.create_task(asyncio.to_thread(writer.close))
        await asyncio.wait([closing], timeout=0.2)
        assert not closing.done()
        go.set()
        await closing

    asyncio.run(asyncio.wait_for(test(), 60))
    assert kept == [1, 2]


def test_stopping_the_writer_releases_its_waiters() -> None:
    async def test() -> None:
        writer = JournalWriter(_Disk().write, late_s=3600)
        writer.put(1)
        running = asyncio.create_task(writer.run())
        waiting = asyncio.create_task(writer.written(or_trouble=True))
        await asyncio.sleep(0)
        assert not waiting.done()
        running.cancel()
        await waiting

    asyncio.run(asyncio.wait_for(test(), 60))


def test_an_item_queued_just_after_a_write_does_not_count_as_written() -> None:
    disk = _Disk()

    async def test() -> None:
        def put_another(written: list[int]) -> None:
            if written == [1]:
                writer.put(2)

        writer: JournalWriter[int] = JournalWriter(disk.write, then=put_another)
        running = asyncio.create_task(writer.run())
        writer.put(1)
        await writer.written()
        await writer.written()  # now for the second item, too
        assert disk.kept == [1, 2]
        running.cancel()

    asyncio.run(asyncio.wait_for(test(), 60))


def test_items_may_be_put_at_any_moment_of_a_write() -> None:
    """The event loop may run between any two instructions of the writer thread."""
    disk, put = _Disk(), [0]
    writer = JournalWriter(disk.write)
    writer.put(0)

    def put_one(frame: Any, event: str, _: object) -> Any:
        frame.f_trace, frame.f_trace_opcodes = put_one, True
        if event == "opcode" and not disk.kept:
            put.append(len(put))
            writer.put(put[-1])
        return put_one

    before = sys.gettrace()
    sys._getframe().f_trace_opcodes = True  # Python 3.12 wants it before it traces
    sys.settrace(lambda frame, *more: put_one(frame, *more) if "flush" in frame.f_code.co_name else None)
    try:
        writer.flush()
    finally:
        sys.settrace(before)
    assert disk.kept == put and len(put) > 1


def test_items_written_before_the_disk_filled_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal_writer, "RETRY_S", 0.01)
    monkeypatch.setattr(journal_writer, "TOGETHER_MAX", 2)
    disk, shown = _Disk(), list[int]()

    def write(items: list[int]) -> None:
        disk.write(items)
        if items == [1, 2]:
            disk.errors.append(Unavailable("full"))

    async def test() -> None:
        writer = JournalWriter(write, then=shown.extend)
        running = asyncio.create_task(writer.run())
        writer.put(1, 2, 3)
        await writer.written()
        running.cancel()

    asyncio.run(asyncio.wait_for(test(), 60))
    assert disk.kept == shown == [1, 2, 3]


def test_callers_wait_for_the_disk_again_once_it_has_room(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(journal_writer, "RETRY_S", 0.01)
    disk = _Disk(Unavailable("full"))

    async def test() -> None:
        writer = JournalWriter(disk.write)
        running = asyncio.create_task(writer.run())
        writer.put(1)
        await writer.written()
        writer.put(2)
        await writer.written(or_trouble=True)
        assert disk.kept == [1, 2]
        running.cancel()

    asyncio.run(asyncio.wait_for(test(), 60))
