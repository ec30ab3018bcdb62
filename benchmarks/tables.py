"""Markdown tables of benchmark results, with Headworks in the first result column."""

import statistics
from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Row:
    """A table row. Lower values are better."""

    key: str
    title: str
    form: str
    compared: bool = True  # whether it is worth a ratio


@dataclass(slots=True)
class Results:
    """The measurements of one tool."""

    title: str
    values: dict[str, list[float]] = field(default_factory=dict)

    def add(self, values: dict[str, float]) -> None:
        """Add the measurements of a round."""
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


def ratio(row: Row, ours: Results, others: Sequence[Results]) -> str:
    """Divide the best result of the other tools by that of Headworks."""
    own_median, peer_medians = (
        ours.median(row.key),
        [value for peer in others if (value := peer.median(row.key)) is not None],
    )
    if own_median is None or not peer_medians:
        return "–"
    if not own_median or not min(peer_medians):  # below the resolution of the measurement
        return "–"
    return f"{min(peer_medians) / own_median:#.2g}×"


def table(rows: Sequence[Row], found: Sequence[Results], **names: object) -> str:
    """Format the results, with a ratio column if any row is compared. `names` fills placeholders in row titles."""
    ours, peers = found[0], found[1:]
    compared = bool(peers) and any(row.compared for row in rows)
    head = ["", *(["ratio"] if compared else []), *(column.title for column in found)]
    lines = [head, ["---"] * len(head)]
    for row in (row for row in rows if row.key in ours.values):
        cells = [column.cell(row) for column in found]
        lines.append(
            [
                row.title.format(**names),
                *([ratio(row, ours, peers) if row.compared else "–"] if compared else []),
                *cells,
            ]
        )
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)
