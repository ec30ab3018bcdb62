"""A compact set of integers, saved in a separate file when it is too large for a store entry.

The format is sorted, little-endian, eight bytes per number. Files are immutable, so a commit that refers to one can
rely on its content. A corrupt byte loses one number.

Used by `system/scheduling/new_files.py` to remember processed files.
"""

import sys
from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from pathlib import Path

from headworks.foundation import files

NUMBER_BYTES = 8


class NumberSet:
    """A set of numbers that uses eight bytes of memory for each."""

    def __init__(self, numbers: Iterable[int] = ()) -> None:
        self._numbers = array("Q", sorted(numbers))

    def __contains__(self, number: int) -> bool:
        index = bisect_left(self._numbers, number)
        return index < len(self._numbers) and self._numbers[index] == number

    def __len__(self) -> int:
        return len(self._numbers)

    def __iter__(self) -> Iterator[int]:
        return iter(self._numbers)

    @classmethod
    def read(cls, path: Path) -> NumberSet:
        """Read the numbers in a file; raises OSError when it is unreadable."""
        data = path.read_bytes()
        numbers = array("Q", data[: len(data) // NUMBER_BYTES * NUMBER_BYTES])
        if sys.byteorder == "big":
            numbers.byteswap()
        return cls(numbers)

    def write(self, path: Path) -> None:
        """Write the set durably to a new file."""
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        numbers = array("Q", self._numbers)
        if sys.byteorder == "big":
            numbers.byteswap()
        files.replace(path, numbers.tobytes(), durable=True)
        files.sync(path.parent.parent)
