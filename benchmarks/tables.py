"""The table that a benchmark of supervisors prints: our target and figure first, then those of the peers.

Who uses it: supervision.py, supervision_scale.py, reloads.py, upgrades.py, consumer_upgrades.py, deaths.py, soak.py.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Row:
    """A line of the table. Less is better in all of them."""

    key: str
    title: str
    form: str
    target: float | None = None  # ours
    compared: bool = True  # whether it is worth a ratio


@dataclass(slots=True)
class Found:
    """What came out for one supervisor."""

    title: str
    values: dict[str, list[float]] = field(default_factory=dict)

    def add(self, values: dict[str, float]) -> None:
        """What one more round measured."""
        for key, value in values.items():
            self.values.setdefault(key, []).append(value)

    def median(self, key: str) -> float | None:
        return statistics.median(self.values[key]) if self.values.get(key) else None

    def cell(self, row: Row) -> str:
        value = self.median(row.key)
        if value is None:
            return "–"
        low = row.form.format(min(self.values[row.key])).split()[0]
        high = row.form.format(max(self.values[row.key])).split()[0]
        return row.form.format(value) + (f" ({low}–{high})" if low != high else "")


def ratio(row: Row, ours: Found, others: Sequence[Found]) -> str:
    """How many times better than the best of the others we are."""
    mine, theirs = ours.median(row.key), [value for one in others if (value := one.median(row.key)) is not None]
    if mine is None or not theirs:
        return "–"
    return f"{max(min(theirs), 0.01) / max(mine, 0.01):.1f}×"


def table(rows: Sequence[Row], found: Sequence[Found], *, all_ours: bool = False, **names: object) -> str:
    """Markdown: the ratio (when something is compared), the target, us, the peers. `all_ours`: the targets hold for
    each column. `names` are put into the titles.
    """
    ours, peers = found[0], found[1:]
    compared = bool(peers) and any(row.compared for row in rows)
    head = ["", *(["ratio"] if compared else []), "target", *(one.title for one in found)]
    lines = [head, ["---"] * len(head)]
    for row in (row for row in rows if row.key in ours.values):
        target = "" if row.target is None else f"≤ {row.target:g} {row.form.partition(' ')[2]}".strip()
        cells = [one.cell(row) for one in found]
        for number, one in enumerate(found if all_ours else [ours]):
            if row.target is not None and (one.median(row.key) or 0) > row.target:
                cells[number] += " ✗"
        lines.append(
            [
                row.title.format(**names),
                *([ratio(row, ours, peers) if row.compared else "–"] if compared else []),
                target,
                *cells,
            ]
        )
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)
