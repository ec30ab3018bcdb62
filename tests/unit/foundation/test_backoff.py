"""Backoff delays between attempts."""

from headworks.foundation.durations import backoff_s


def test_the_delay_doubles_up_to_the_maximum() -> None:
    assert [backoff_s(failures, 0.5, 3.0) for failures in range(6)] == [0.5, 0.5, 1.0, 2.0, 3.0, 3.0]


def test_days_of_failures_do_not_overflow() -> None:
    assert backoff_s(1_000_000, 0.5, 3.0) == 3.0
