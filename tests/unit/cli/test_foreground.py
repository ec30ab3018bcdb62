"""Signals that end `hw up` in the foreground."""

import signal

import pytest

from headworks.cli.commands.top import _record_signals


class Dying:
    def __del__(self) -> None:
        signal.raise_signal(signal.SIGINT)


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_a_signal_is_handled_during_object_finalisation() -> None:
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        signals = _record_signals(signal.SIGINT)
        with pytest.raises(KeyboardInterrupt):
            signal.raise_signal(signal.SIGINT)
        Dying()  # Python drops the exception that is raised there
        assert signals == [signal.SIGINT, signal.SIGINT]
    finally:
        signal.signal(signal.SIGINT, before)


def test_an_ignored_signal_stays_ignored() -> None:
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        signals = _record_signals(signal.SIGINT)
        signal.raise_signal(signal.SIGINT)
        assert signals == []
    finally:
        signal.signal(signal.SIGINT, before)
