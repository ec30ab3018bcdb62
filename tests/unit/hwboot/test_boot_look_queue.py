"""Boot's queue of output polls: steady writers take turns, at a limited rate and with a bounded delay."""

from math import inf

import pytest

from hwboot.look_queue import STEADY_READS, LookQueue


def steady(queue: LookQueue, *names: str) -> LookQueue:
    for name in names * STEADY_READS:
        assert not queue.postpone(name, 0.0)
        queue.looked(name, 0.0)
    return queue


def test_poll_delay_grows_with_queue_position_up_to_a_limit() -> None:
    queue = steady(LookQueue(2, 1.0), *"abcd")
    assert queue.first() == inf
    assert all(queue.postpone(name, 0.25) for name in "abcda")
    assert queue.first() == 0.25
    assert [queue.take(now) for now in (0.25, 0.74, 0.75, 1.24, 1.25, inf)] == [["a"], [], ["b"], [], ["c", "d"], []]


def test_a_long_pause_marks_a_writer_as_infrequent() -> None:
    queue = steady(LookQueue(2, 1.0), "a", "b")
    assert queue.postpone("a", 1.0)
    assert not queue.postpone("b", 1.01)
    queue.looked("b", 1.01)
    assert not queue.postpone("b", 1.02)


def test_an_early_poll_removes_a_writer_from_the_queue() -> None:
    queue = steady(LookQueue(2, 1.0), *"abc")
    assert all(queue.postpone(name, 0.0) for name in "abc")
    queue.looked("a", 0.0)
    queue.forget("b")
    assert queue.take(inf) == ["c"]
    assert (queue.looked_at("a"), queue.looked_at("b")) == (0.0, -inf)
    assert not queue.postpone("b", 0.0)


@pytest.mark.parametrize(("writers", "looks_per_s", "wait_s"), [(5, 50, 0), (300, 1000, 0.3), (3000, 2800, 1)])
def test_polls_are_bounded_for_writers_of_ten_lines_a_second(writers: int, looks_per_s: int, wait_s: float) -> None:
    queue, looks = LookQueue(1000, 1.0), 0
    for tick in range(1500):
        now = tick / 100
        due = [name for name in map(str, range(tick % 10, writers, 10)) if not queue.postpone(name, now)]
        for name in due + queue.take(now):
            queue.looked(name, now)
            looks += now >= 5
    assert looks / 10 == pytest.approx(looks_per_s, rel=0.1)
    assert queue.wait_s == pytest.approx(wait_s, abs=0.05)
