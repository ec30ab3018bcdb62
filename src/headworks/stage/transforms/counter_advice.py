"""Reports the guesses of `counter_delta`. They are advice, because most of them are right."""

from headworks.model.signals.counters import Guess
from headworks.model.signals.device_values import example
from headworks.records.sql.advice import Remedy, advice
from headworks.stage.notices import Notices

NAME_CHARS_MAX = 60  # a counter is named after an expression
_FINDINGS = {
    Guess.RESET: ("fell, which was counted as a reset", Remedy.DECLARE_RESETS),
    Guess.ROLLOVER: ("fell, which was counted as a rollover", Remedy.REPLACE_ROLLOVER),
    Guess.ZERO: ("fell to 0, which was not counted as a reset", Remedy.EXCLUDE_READINGS),
    Guess.DIP: ("fell, which was ignored as a glitch", Remedy.EXCLUDE_READINGS),
    Guess.OUTLIER: ("had an implausible reading, which was ignored as a glitch", Remedy.CHECK_RATE),
    Guess.RECOVERY: ("returned to its level before a reset, which was treated as a glitch", Remedy.CHECK_RATE),
    Guess.LEAP: ("rose far faster than ever before, which was counted", Remedy.CHECK_RATE),
}


class CounterAdvice:
    """The recent guesses about the counters of one stage."""

    def __init__(self) -> None:
        self._notices = Notices(more=advice("and {} more about counters", Remedy.READ_LOG))

    def __str__(self) -> str:
        return str(self._notices)

    def add_guess(self, name: str, key: bytes | None, guess: Guess) -> None:
        """Note a guess about the counter `name` of a key."""
        finding, remedy = _FINDINGS[guess]
        self._add(advice(f"{counter_label(name, key)} {finding}", remedy))

    def add_late(self, key: bytes | None) -> None:
        """Note a reading that was skipped as late."""
        finding = f"the key {_quoted(key)} had late readings, whose increase counts at a later time or not at all"
        self._add(advice(finding, Remedy.RECOMPUTE))

    def _add(self, text: str) -> None:
        self._notices.add(text, text)


def counter_label(name: str, key: bytes | None) -> str:
    """A counter in a warning."""
    return f"the counter `{name[:NAME_CHARS_MAX]}` of {_quoted(key)}"


def _quoted(key: bytes | None) -> str:
    return example((key or b"").decode(errors="replace"))
