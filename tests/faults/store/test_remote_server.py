"""The process that hosts the store is killed or suspended while another process uses it."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks.store import Put, Store
from headworks.store.errors import Unknown
from headworks.store.remote import Remote
from support.store import asynchronous, history, quick_folder, told, upto
from support.store_remote import connecting
from support.waiting import until

TESTS = Path(__file__).parents[2]


@contextmanager
def server(folder: Path) -> Iterator[subprocess.Popen[str]]:
    """Start the server, wait until it serves, and kill it afterwards."""
    command = [sys.executable, "-m", "support.store_remote", str(folder), str(folder / "sock")]
    environment = {**os.environ, "PYTHONPATH": str(TESTS)}
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment, cwd=TESTS)
    assert process.stdout is not None
    try:
        assert process.stdout.readline() == "open\n"
        yield process
    finally:
        process.kill()
        process.wait()
        process.stdout.close()


@asynchronous
async def test_a_server_crash_loses_no_event_lease_or_write_outcome() -> None:
    with quick_folder() as folder:
        store = Store(Remote(connecting(folder / "sock")))
        done: dict[str, int] = {}
        unsure: set[str] = set()

        async def write(client: int) -> None:
            for number in range(10_000):
                key = f"/a/{client}/{number}"
                try:
                    done[key] = (await store.txn((), [Put(key, b"")], timeout_s=60.0)).rev
                except Unknown:
                    unsure.add(key)

        with server(folder) as process:
            changes = store.watch("/a", since=(await store.status()).token)
            lease = await store.lease(6)
            writers = [asyncio.create_task(write(client)) for client in range(4)]
            await until(lambda: len(done) >= 50, "writes")
            process.kill()
            process.wait()
        before = len(done)
        with server(folder):
            await until(lambda: len(done) >= before + 50, "more writes")
            for writer in writers:
                writer.cancel()
            await asyncio.gather(*writers, return_exceptions=True)
            last = await store.put("/a/last", b"", lease=lease.id)
            received = told(await upto(changes, last))
            assert received == told(await history(store, "/a"))
            revs = {key: rev for rev, events in received for key, _ in events}
            assert {key: revs.get(key) for key in done} == done
            assert len(revs) == len(received), "a write was done twice"
            assert len(unsure) <= 4
            assert not lease.lost.is_set()
            await store.close()


@asynchronous
async def test_a_frozen_server_is_detected_and_its_unread_requests_are_void() -> None:
    with quick_folder() as folder, server(folder) as process:
        store = Store(Remote(connecting(folder / "sock")))
        changes = store.watch("/a")
        await store.put("/a", b"1")
        process.send_signal(signal.SIGSTOP)
        stopped_at = time.monotonic()
        with pytest.raises(Unknown, match="no data received for 4 s"):
            await store.txn((), [Put("/a", b"2")], timeout_s=60.0)
        assert time.monotonic() - stopped_at < 30
        reading = asyncio.create_task(store.get("/a"))
        await asyncio.sleep(0.2)
        process.send_signal(signal.SIGCONT)
        current = (await reading).value
        assert current in (b"1", b"2")
        rev = await store.put("/a/b", b"")
        assert told(await upto(changes, rev)) == [(rev, [("/a/b", b"")])]
        assert (await store.get("/a")).value == current
        await store.close()
