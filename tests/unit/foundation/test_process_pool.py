"""A pool reuses its processes, and replaces those that fail, hang or stay idle."""

import asyncio
from pathlib import Path

import psutil
import pytest

from headworks.foundation import process_pool
from headworks.foundation.process_pool import ProcessPool
from support.waiting import wait_for

CHILD = """
import os, pathlib, sys
from headworks.foundation.process_pool import PoolConnection

connection = PoolConnection()
pathlib.Path(sys.argv[1]).mkdir(parents=True)
for tag, body in connection.requests():
    print("a library's warning", flush=True)
    if tag == "exit":
        break
    if tag == "echo":
        connection.send(str(os.getpid()), body)
"""


@pytest.fixture
def pool(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> ProcessPool:
    (tmp_path / "pooled_child.py").write_text(CHILD)
    (tmp_path / "scratch/of-a-killed-server").mkdir(parents=True)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    return ProcessPool("pooled_child", [], tmp_path / "scratch", size=1)


async def ask(pool: ProcessPool, tag: str, body: bytes = b"") -> int:
    """The PID of the process that has echoed the body."""
    async with pool.borrow() as process:
        await process.send(tag, body)
        pid, echoed = await process.receive()
    assert echoed == body
    return int(pid)


def test_a_process_is_reused_until_it_fails_or_its_caller_leaves(
    pool: ProcessPool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run() -> None:
        (first,) = set(await asyncio.gather(ask(pool, "echo", b"two\nlines" * 100_000), ask(pool, "echo")))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(ask(pool, "hang"), 0.1)
        second = await ask(pool, "echo")
        with pytest.raises(EOFError):
            await ask(pool, "exit")
        monkeypatch.setattr(process_pool, "IDLE_S", 0.0)
        pids = {first, second, await ask(pool, "echo")}
        assert len(pids) == 3
        await asyncio.to_thread(wait_for, lambda: not any(map(psutil.pid_exists, pids)), "the end of all processes")
        await asyncio.to_thread(wait_for, lambda: not any((tmp_path / "scratch").iterdir()), "the removal of files")

    asyncio.run(run())
