"""`hw doctor` checks many units in one thread, and a hung check does not block the others."""

import threading
from collections.abc import Iterator

import pytest

from headworks.errors import NotFound, Unavailable
from headworks.foundation.file_timeouts import map_with_timeout


@pytest.fixture
def never() -> Iterator[threading.Event]:
    """The event on which a hung check blocks."""
    event = threading.Event()
    yield event
    event.set()


def test_one_thread_checks_all_items() -> None:
    threads = set(map_with_timeout(lambda _: threading.get_ident(), range(200), 60))
    assert len(threads) == 1 and threading.get_ident() not in threads


def test_a_hanging_item_does_not_block_other_checks(never: threading.Event) -> None:
    def work(number: int) -> int:
        if number in (1, 4):
            never.wait()
        if number == 2:
            raise NotFound("cannot find it")
        return number

    results = list(map_with_timeout(work, range(6), 3.0))
    assert [item for item in results if isinstance(item, int)] == [0, 3, 5]
    assert [type(results[number]) for number in (1, 2, 4)] == [Unavailable, NotFound, Unavailable]


def test_an_exception_in_a_check_propagates() -> None:
    with pytest.raises(ZeroDivisionError):
        list(map_with_timeout(lambda number: 1 // number, range(3), 60))
