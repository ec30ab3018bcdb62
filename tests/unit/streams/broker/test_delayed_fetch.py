"""Consumers that wait for new records of a journal that another process writes."""

from collections.abc import Callable
from pathlib import Path

from headworks.streams.broker.fetch import FetchHandler
from headworks.streams.log.log import Log


class _Timers:
    """A fake event loop that only records timers."""

    def __init__(self) -> None:
        self.planned: list[Callable[[], None]] = []

    def now_ms(self) -> int:
        return 0

    def at(self, due_ms: int, call: Callable[[], None]) -> None:
        self.planned.append(call)

    def ring(self) -> None:
        planned, self.planned = self.planned, []
        for call in planned:
            call()


def test_waiting_clients_share_one_journal_poll(tmp_path: Path) -> None:
    timers = _Timers()
    with Log.open(tmp_path) as log:
        records = FetchHandler(log, timers)  # type: ignore[arg-type]
        for _ in range(20):  # each gets a response and refetches before the next poll
            records.wait_for_mounted(1)
            records.wait_for_mounted(-1)
        records.wait_for_mounted(1)
        assert len(timers.planned) == 1
        timers.ring()
        assert len(timers.planned) == 1, "one client still waits"
        records.wait_for_mounted(-1)
        timers.ring()
        assert not timers.planned
        records.wait_for_mounted(1)
        assert len(timers.planned) == 1
