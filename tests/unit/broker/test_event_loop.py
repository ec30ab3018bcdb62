"""The event loop of the broker's server."""

from __future__ import annotations

from headworks.streams.broker.server.event_loop import EventLoop


def test_the_last_turn_does_what_is_due_and_waits_for_nothing() -> None:
    loop = EventLoop()
    done: list[str] = []
    loop.at(loop.now_ms(), lambda: done.append("due"))
    loop.at(loop.now_ms() + 3_600_000, lambda: done.append("in an hour"))
    loop.on_wake.append(lambda: done.append("woken"))
    loop.wake()
    loop.last_turn()
    loop.close()
    assert sorted(done) == ["due", "woken"]


def test_what_blocks_comes_after_all_else_of_a_turn() -> None:
    loop = EventLoop()
    done: list[str] = []
    loop.last(lambda: loop.soon(lambda: done.append("answer after the first sync")))
    loop.last(lambda: done.append("second sync"))
    loop.soon(lambda: loop.soon(lambda: done.append("answer")))
    loop.turn()
    loop.close()
    assert done == ["answer", "answer after the first sync", "second sync"]
