"""The event loop of the broker's server."""

import os
from pathlib import Path

from headworks.streams.broker.server.event_loop import EventLoop


def test_the_last_iteration_runs_due_callbacks_without_waiting() -> None:
    loop = EventLoop()
    done: list[str] = []
    loop.at(loop.now_ms(), lambda: done.append("due"))
    loop.at(loop.now_ms() + 3_600_000, lambda: done.append("in an hour"))
    loop.on_wake.append(lambda: done.append("woken"))
    loop.wake()
    loop.last_turn()
    loop.close()
    assert sorted(done) == ["due", "woken"]


def test_blocking_callbacks_run_last_in_an_iteration() -> None:
    loop = EventLoop()
    done: list[str] = []
    loop.last(lambda: loop.soon(lambda: done.append("answer after the first sync")))
    loop.last(lambda: done.append("second sync"))
    loop.soon(lambda: loop.soon(lambda: done.append("answer")))
    loop.turn()
    loop.close()
    assert done == ["answer", "answer after the first sync", "second sync"]


def test_a_late_wakeup_does_not_write_to_a_reused_descriptor(tmp_path: Path) -> None:
    """The threads for TLS and password checks may outlive the loop."""
    loop = EventLoop()
    number = loop._wakeup.fileno()
    with (tmp_path / "segment").open("wb") as file:
        loop.close()
        os.dup2(file.fileno(), number)
        try:
            loop.wake()
        finally:
            os.close(number)
    assert (tmp_path / "segment").read_bytes() == b""
