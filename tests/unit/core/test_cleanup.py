"""The order of cleanup as the platform nears its disk limit."""

from hypothesis import given
from hypothesis import strategies as st

from headworks.core.cleanup import Removable, excess_bytes, log_bytes_max, next_check_s, tightened_bytes_max, to_remove


def thing(kind: str, name: str, at: float, size: int = 10) -> Removable:
    return Removable(kind, name, f"/{name}", size, at)  # type: ignore[arg-type]


def test_cleanup_proceeds_by_kind_and_oldest_first() -> None:
    candidates = [
        thing("history", "h", 0),
        thing("release", "new", 2),
        thing("release", "old", 1),
        thing("output", "o", 9),
        thing("archive", "a", 9),
    ]
    assert [item.name for item in to_remove(candidates, 1000)] == ["a", "o", "old", "new", "h"]
    assert [item.name for item in to_remove(candidates, 21)] == ["a", "o", "old"]
    assert to_remove(candidates, 0) == []


def test_nothing_is_deleted_while_space_is_available() -> None:
    assert excess_bytes(850, 1000) == 0 and excess_bytes(851, 1000) == 151


@given(st.lists(st.integers(0, 1000), min_size=1, max_size=20), st.integers(0, 20_000))
def test_only_long_logs_are_truncated(sizes: list[int], excess: int) -> None:
    allowed = log_bytes_max(sizes, excess, 0)
    left = sum(min(size, allowed) for size in sizes)
    assert left <= max(0, sum(sizes) - excess), "enough goes"
    assert left + len(sizes) > min(sum(sizes), max(0, sum(sizes) - excess)), "and no more than needed"


def test_a_truncated_log_keeps_a_minimum_size() -> None:
    assert log_bytes_max([100, 100], 1000, 30) == 30


def test_a_backlog_does_not_keep_the_limit_of_logs_from_falling() -> None:
    assert tightened_bytes_max([35], 10, 2, current=20) == 10
    assert tightened_bytes_max([35], 10, 2, current=float("inf")) == 25
    assert tightened_bytes_max([35, 5], 10, 2, current=20) == 10, "the shorter log keeps its output"
    assert tightened_bytes_max([35], 30, 2, current=20) == 2


def test_a_rapidly_filling_disk_is_checked_sooner() -> None:
    assert next_check_s(500, 500, 60.0, 1000, 0.001) == 60.0
    assert next_check_s(500, 400, 10.0, 1000, 0.001) == 17.5, "half of the time that is left"
    assert next_check_s(840, 400, 1.0, 1000, 0.001) == 1.0
    assert next_check_s(840, 400, 1.0, 1000, 2.0) == 200.0, "a large home takes its time to measure"


def test_two_measurements_at_one_instant_show_no_growth() -> None:
    assert next_check_s(600, 500, 0.0, 1000, 0.001) == 60.0
