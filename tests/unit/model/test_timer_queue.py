"""The queue of names that are due later."""

import tracemalloc

from headworks.model.copy_on_write import TimerQueue

LATER = 1e9


def test_rescheduling_a_timer_does_not_grow_memory() -> None:
    """The output of a constantly writing unit is rescheduled five times a second, for months."""
    queue = TimerQueue()
    for rounds in (100, 5000):
        tracemalloc.start()
        for number in range(rounds):
            queue.put("web", LATER + number)
            queue.put("web", number)
            assert queue.take(number) == ["web"]
        grown = tracemalloc.get_traced_memory()[0]
        tracemalloc.stop()
    assert grown < 100_000
