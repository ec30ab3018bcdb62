"""Parsing of durations, sizes, rates, signals, masks and CPUs."""

from collections.abc import Callable

import pytest

from headworks.config.reading import value_parsers
from headworks.config.reading.value_parsers import size_text
from headworks.foundation.durations import duration, duration_text


@pytest.mark.parametrize(
    ("parse", "text", "value"),
    [
        (duration, "100ms", 0.1), (duration, "5m", 300.0), (duration, "7d", 604800.0),
        (duration, "1 hour 30 min", 5400.0),
        (duration, "1h30m", 5400.0), (duration, "1.5s", 1.5), (duration, "0", 0.0),
        (value_parsers.size, "256MB", 256_000_000), (value_parsers.size, "64MiB", 64 * 1024**2),
        (value_parsers.size, "1 kB", 1000), (value_parsers.size, "0", 0),
        (value_parsers.intensity, "10 in 5m", (10, 300.0)),
        (value_parsers.signal_name, "SIGTERM", "TERM"), (value_parsers.signal_name, "usr1", "USR1"),
        (value_parsers.signal_name, "9", "KILL"),
        (value_parsers.umask, "022", 18), (value_parsers.umask, "0o077", 63),
        (value_parsers.cpus, "0-3,6", (0, 1, 2, 3, 6)), (value_parsers.cpus, "2", (2,)),
    ],
)  # fmt: skip
def test_valid_values_are_parsed(parse: Callable[[str], object], text: str, value: object) -> None:
    assert parse(text) == value


@pytest.mark.parametrize(
    ("parse", "text"),
    [
        *((duration, text) for text in ("5", "", "5 x", "m", "-5s", "5 secs ago", "1e3s", "٣s", "9999999999d")),
        *((value_parsers.size, text) for text in ("64", "64M", "MB", "-1MB", "1.2.3MB", "9999999999TB")),
        *((value_parsers.intensity, text) for text in ("10", "10/5m", "0 in 5m", "10 in 0", "ten in 5m")),
        *((value_parsers.signal_name, text) for text in ("TREM", "", "0", "99", "²")),
        *((value_parsers.umask, text) for text in ("8", "", "1777", "rwx")),
        *((value_parsers.cpus, text) for text in ("", "3-1", "a", "0-99999", "1,,2")),
    ],
)
def test_invalid_values_are_refused_with_a_message(parse: Callable[[str], object], text: str) -> None:
    with pytest.raises(ValueError, match=r"`|signal"):
        parse(text)


@pytest.mark.parametrize("text", ["100ms", "1s", "5m", "2h", "7d", "90s"])
def test_durations_are_shown_as_they_are_written(text: str) -> None:
    assert duration_text(duration(text)) == text


def test_sizes_are_shown_as_they_are_written() -> None:
    assert [size_text(value_parsers.size(text)) for text in ("64MiB", "500MB", "3B")] == ["64MiB", "500MB", "3B"]


@pytest.mark.parametrize("text", ["1 5m", "1  30 seconds", "1. 5s", "1 .5s"])
def test_two_numbers_are_not_joined_to_one(text):
    with pytest.raises(ValueError, match="is not a duration"):
        duration(text)
    assert duration(" 1  h 30 ms ") == 3600.03
