"""The schedule's history groups consecutive runs with the same result."""

from headworks.model.events import HistoryEvent
from headworks.system.api.supervision.schedule import PastRun, past_runs


def _ended(number: int, at: float, kind: str = "RunEnded") -> HistoryEvent:
    return HistoryEvent(kind, "main/a", at, f"a#{number} ended", {"run": f"main/a#{number}", "ran_s": 2.0})


def test_runs_of_one_slot_are_counted_together_unless_their_results_differ() -> None:
    events = [_ended(1, 12.0), _ended(2, 14.0, "RunFailed"), _ended(3, 16.0), _ended(4, 103.0)]
    assert past_runs(events, 50.0) == [
        PastRun(10.0, 16.0, "done", "a#3 ended", "main/a#3", 2),
        PastRun(12.0, 14.0, "failed", "a#2 ended", "main/a#2"),
        PastRun(101.0, 103.0, "done", "a#4 ended", "main/a#4"),
    ]


def test_skipped_firings_appear_at_their_scheduled_time() -> None:
    data = {"first": 40.0, "last": 60.0, "count": 3, "reason": "it was still running"}
    events = [HistoryEvent("ScheduleSkipped", "main/a", 90.0, "3 instants skipped: …", data)]
    assert past_runs(events, 50.0) == [PastRun(40.0, 90.0, "skipped", "it was still running", count=3)]
    away = HistoryEvent("ScheduleSkipped", "main/a", 95.0, "", {"first": 45.0, "count": 5, "reason": "missed"})
    assert [run.count for run in past_runs([*events, away], 50.0)] == [3, 5]


def test_cancelled_starts_count_as_skipped() -> None:
    event = HistoryEvent("StartDropped", "main/a", 90.0, "its start is taken back: too late", {"nominal_at": [30.0]})
    assert past_runs([event], 50.0) == [PastRun(30.0, 90.0, "skipped", "its start is taken back: too late")]
