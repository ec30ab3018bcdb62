"""Formatting of counts, lists, sizes and percentages, and batching by size. Pure."""

from collections.abc import Callable, Iterable, Iterator, Sequence

NAMES_SHOWN_MAX = 5


def size(count: float | None) -> str:
    """Format a byte count: `640 B`, `12.3 MB`."""
    if count is None:
        return "-"
    for unit in ("B", "kB", "MB", "GB"):
        if count < 1000:
            return f"{count:.0f} {unit}" if unit == "B" or count >= 100 else f"{count:.1f} {unit}"
        count /= 1000
    return f"{count:.1f} TB"


def percent(fraction: float) -> str:
    """0.963 → `96 %`. Never rounds up to 100 % or down to 0 %."""
    if 0 < fraction < 0.01:
        return "less than 1 %"
    return f"{min(99, round(fraction * 100)) if fraction < 1 else round(fraction * 100)} %"


def batches[T](
    items: Iterable[T], size_of: Callable[[T], int], bytes_max: int, count_max: int = 0
) -> Iterator[list[T]]:
    """Split items into batches limited by `bytes_max` and, unless 0, `count_max`. An oversized item goes alone."""
    batch, batch_bytes = list[T](), 0
    for item in items:
        item_bytes = size_of(item)
        if batch and (len(batch) == count_max or batch_bytes + item_bytes > bytes_max):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(item)
        batch_bytes += item_bytes
    if batch:
        yield batch


def pluralize(count: int, noun: str) -> str:
    """`1 unit`, `2 units`."""
    return f"{count} {noun}" + ("" if count == 1 else "s")


def first_few(entries: Sequence[str], shown_max: int = NAMES_SHOWN_MAX, separator: str = ", ") -> str:
    """A list for a message, such as `a, b and 3 more`."""
    shown = separator.join(entries[:shown_max])
    omitted = len(entries) - shown_max
    return f"{shown} and {omitted:,} more" if omitted > 0 else shown
