"""The totals of one measure for one group, with their coverage and notes. Pure."""

import math
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Literal, NamedTuple

from headworks.model.history.reports import MeasureSpec

NAMED_KEYS_MAX = 3  # in a note
SIGNIFICANT_DIGITS, INCREASE_DECIMALS = 12, 7  # the rest is the rounding error of sums and differences
_EXACT_INCREASE_MAX = 10.0 ** (SIGNIFICANT_DIGITS - INCREASE_DECIMALS)
NoteKind = Literal[
    "missing",
    "reset",
    "jump",
    "glitch",
    "estimated",
    "uncertain",
    "unknown",
    "repeated",
    "skipped",
    "straddling",
    "coarse",
    "divided",
    "partial",
    "unpriced",
    "mixed",
]
COUNTER_GUESSES: tuple[NoteKind, ...] = ("reset", "jump", "glitch", "estimated")
_UNTIMED = ("missing", "estimated", "uncertain", "unknown", "straddling", "coarse", "divided", "mixed")
_PHRASES: dict[NoteKind, tuple[str, str]] = {  # each with the word that introduces the keys
    "missing": ("data missing", "from"),
    "estimated": ("estimated", "for"),
    "uncertain": ("uncertain readings", "from"),
    "unknown": ("unknown interval", "of"),
    "repeated": ("repeated reading", "of"),
    "skipped": ("skipped interval", "of"),
    "straddling": ("interval spans periods", "for"),
    "coarse": ("readings too far apart", "for"),
    "divided": ("readings too far apart", "for"),
    "mixed": ("several nodes", "for"),
}


class Occurrences(NamedTuple):
    """How often something happened to a key in a cell."""

    first_ms: int
    times: int


Notes = dict[NoteKind, dict[str, Occurrences]]  # by key


class Totals:
    """Each list has an element for each cell of the grid, and times add up over the keys of the group.

    `held_ms` weights a mean. It also includes the time within gaps, which is `missing_ms` too.
    """

    def __init__(self, measure: MeasureSpec, cell_count: int) -> None:
        self.measure = measure
        self.values: list[float | None] = [None] * cell_count
        self.held_ms, self.covered_ms, self.missing_ms = (array("q", bytes(8 * cell_count)) for _ in range(3))
        self.notes = dict[int, Notes]()
        self.sparse: tuple[str, int] | None = None  # a key whose readings are over `hold` apart, and their interval

    def add(self, cell: int, amount: float) -> None:
        """Add to a sum, or compare with an extreme. The last values of several devices give NaN."""
        total, kind = self.values[cell], self.measure.kind
        if total is None:
            self.values[cell] = amount
        elif kind == "min":
            self.values[cell] = min(total, amount)
        elif kind == "max":
            self.values[cell] = max(total, amount)
        elif kind == "last" and self.measure.is_per_device:
            self.values[cell] = math.nan
        else:
            self.values[cell] = total + amount

    def scale(self, cell: int, factor: float) -> None:
        """Multiply a sum."""
        if (total := self.values[cell]) is not None:
            self.values[cell] = total * factor

    def note(self, cell: int, kind: NoteKind, key: str, time_ms: int, times: int = 1) -> None:
        """Record a guess, or a key without data."""
        keys = self.notes.setdefault(cell, {}).setdefault(kind, {})
        first_ms, earlier = keys.get(key, (time_ms, 0))
        keys[key] = Occurrences(min(first_ms, time_ms), earlier + times)

    def noted(self, kinds: Iterable[NoteKind]) -> set[int]:
        """The cells with a note of one of these kinds."""
        return {cell for cell, notes in self.notes.items() if not notes.keys().isdisjoint(kinds)}

    @property
    def mixes_devices(self) -> bool:
        """Whether a cell is empty because it has the last values of several devices."""
        return self.measure.is_per_device and any(map(math.isnan, filter(None, self.values)))

    def merged(self, parts: Sequence[Sequence[int]]) -> Totals:
        """The totals with one cell for each list of cells."""
        merged = Totals(self.measure, len(parts))
        merged.sparse = self.sparse
        for number, cells in enumerate(parts):
            values = [value for cell in cells if (value := self.values[cell]) is not None]
            for value in values[-1:] if self.measure.kind == "last" else values:
                merged.add(number, value)
            merged.held_ms[number] = sum(map(self.held_ms.__getitem__, cells))
            merged.covered_ms[number] = sum(map(self.covered_ms.__getitem__, cells))
            merged.missing_ms[number] = sum(map(self.missing_ms.__getitem__, cells))
            for cell in filter(self.notes.__contains__, cells):
                merged._add_notes(number, self.notes[cell])
        return merged

    def combined(self, others: Iterable[Totals]) -> Totals:
        """The totals of this group and others, as if they were one."""
        combined = Totals(self.measure, len(self.values))
        for item in (self, *others):
            for cell, value in enumerate(item.values):
                if value is not None:
                    combined.add(cell, value)
                combined.held_ms[cell] += item.held_ms[cell]
                combined.covered_ms[cell] += item.covered_ms[cell]
                combined.missing_ms[cell] += item.missing_ms[cell]
            for cell, notes in item.notes.items():
                combined._add_notes(cell, notes)
        return combined

    def _add_notes(self, cell: int, notes: Notes) -> None:
        for kind, keys in notes.items():
            for key, occurrences in keys.items():
                self.note(cell, kind, key, *occurrences)

    def results(self) -> list[float | None]:
        """The value of each cell, in the unit of the measure."""
        kind, values = self.measure.kind, self.values
        if kind == "mean":
            pairs = zip(values, self.held_ms, strict=True)
            values = [area / held_ms if area is not None and held_ms else None for area, held_ms in pairs]
        elif kind in ("integral", "time_in"):
            unit_ms = 1000 * self.measure.time_unit_s
            values = [total and total / unit_ms for total in values]
        elif kind == "increase":
            values = [total and round(total, INCREASE_DECIMALS) for total in values]
            if all(map(_EXACT_INCREASE_MAX.__gt__, map(abs, filter(None, values)))):
                return [None if total is None else total + 0.0 for total in values]  # `rounded` is slow
        return [None if value is None else rounded(value) for value in values]

    def times(self) -> list[int | None]:
        """The time of each cell's peak, if the measure is one."""
        return [None] * len(self.values)

    def coverages(self) -> list[float | None]:
        """Rounded down, so that only a complete cell has 1. None where the group has no key with this measure."""
        return [
            covered_ms * 10_000 // (covered_ms + missing_ms) / 10_000 if covered_ms or missing_ms else None
            for covered_ms, missing_ms in zip(self.covered_ms, self.missing_ms, strict=True)
        ]

    def remarks(self, cell: int, clock: Callable[[int], str], *, names_keys: bool) -> Iterator[str]:
        """The notes of a cell as text. Without `names_keys`, the row is about one key."""
        for kind, keys in sorted(self.notes.get(cell, {}).items()):
            if kind == "missing" and not names_keys:
                continue
            if kind == "unpriced":
                yield "no price"
                continue
            if kind == "partial":
                yield f"incomplete interval at {clock(keys[''].first_ms)}"
                continue
            named = []
            for key, (first_ms, times) in sorted(keys.items())[:NAMED_KEYS_MAX]:
                words = [key or "(no key)"] if names_keys else []
                if kind not in _UNTIMED:
                    words.append(f"at {clock(first_ms)}" if times <= 1 else f"{times:,} times from {clock(first_ms)}")
                named.append(" ".join(words))
            others = f" and {len(keys) - NAMED_KEYS_MAX:,} more" if len(keys) > NAMED_KEYS_MAX else ""
            phrase, preposition = _PHRASES.get(kind, (kind, "of"))
            prefix = f"{phrase} {preposition}" if names_keys else phrase
            yield f"{prefix} {', '.join(named)}{others}".strip()


def rounded(value: float) -> float | None:
    """Without the rounding error of sums. None if the value is not finite."""
    if value.is_integer():
        return value + 0.0  # not -0
    return float(f"{value:.{SIGNIFICANT_DIGITS}g}") if math.isfinite(value) else None
