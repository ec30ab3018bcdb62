"""The inventory of a partition: the segments that must exist, and their minimum sizes.

A directory listing cannot reveal a missing file, so three files next to the segments do. `state.json` lists the
segments as of its snapshot, and `recovery-point` refers to the newest. `log-start`, written before old segments are
removed, gives the offset below which they may be absent. A segment that was externally deleted, renamed or truncated is
thus detected by the broker on opening the partition (`streams/log/segments.py`), and by direct readers
(`streams/log/reader.py`, `damage_search.py`).

`state.json` is derived and may be deleted; then only a missing newest segment and impossible gaps are detected.
"""

import json
from pathlib import Path
from typing import Any, NamedTuple

from headworks.errors import Corrupt
from headworks.native.files import read_file
from headworks.streams.log.open_files import is_exhausted
from headworks.streams.log.recovery.recovery_point import RecoveryPoint, decode_point
from headworks.streams.log.recovery.scan import offsets_text
from headworks.streams.log.segment import LOG, base_offsets, boot_id, path_of

STATE_NAME, START_NAME, POINT_NAME = "state.json", "log-start", "recovery-point"
PLAN_NAME = "merge-plan"  # exists while a compaction replaces segments
MERGED = ".merged"  # the suffix of the replacement files
SCHEMA = "hw.partition-state/2"


class ExpectedSegment(NamedTuple):
    """The minimum size of a segment that must exist, and the offset after it (-1 if unknown)."""

    size: int
    end_offset: int


class LostSegment(NamedTuple):
    """A missing or truncated segment. `found` is its actual size, or -1 if the file is missing."""

    base: int
    size: int
    end_offset: int
    found: int

    def error(self, directory: Path) -> Corrupt:
        """Build the user-facing error."""
        file = path_of(directory, self.base)
        offsets = (
            f"{offsets_text(range(self.base, self.end_offset))} of {directory.name}"
            if self.end_offset > self.base
            else "the segment's records"
        )
        reason = (
            f"the file is missing; it contained {offsets}"
            if self.found < 0
            else f"the file has {self.found} of {self.size} bytes; some of {offsets} are lost"
        )
        return Corrupt(
            f"cannot read {file}: {reason}",
            hint="restore the file from a backup",
            file=str(file),
            position=max(0, self.found),
            first=self.base,
            end=self.end_offset,
        )


class Inventory:
    """The contents of a partition's `state.json`, `recovery-point` and `log-start`."""

    def __init__(self, directory: Path) -> None:
        self.folder = directory
        self.point = read_point(directory)
        self.state = _state(directory)
        self.log_start = _start(directory)  # read last, so that it covers any concurrent deletion

    @property
    def end_offset(self) -> int:
        """The offset below which records must exist, or 0 if unknown."""
        point = self.point.promised_end(boot_id()) if self.point else -1
        return max(0, point, int(self.state["offset"]) if self.state else 0)

    @property
    def knows_end(self) -> bool:
        """Whether the segments' promised bytes end at `end_offset`. After a power cut, they may reach beyond it."""
        return self.point is None or self.point.promised_end(boot_id()) >= 0

    def expected(self) -> dict[int, ExpectedSegment]:
        """The segments that must exist, by base offset, oldest first."""
        sizes = {int(base): int(size) for base, size in self.state["sizes"].items()} if self.state else {}
        if self.point:
            base = self.point.base_offset
            sizes[base] = max(sizes.get(base, 0), self.point.trusted(base, boot_id()))
        bases = sorted(sizes)
        ends = [*bases[1:], self.end_offset if self.end_offset > bases[-1] else -1] if bases else []
        return {
            base: ExpectedSegment(sizes[base], end)
            for base, end in zip(bases, ends, strict=True)
            if (end > self.log_start or end < 0) and sizes[base]
        }

    def lost(self) -> dict[int, LostSegment]:
        """The expected segments that are missing or truncated."""
        lost = {}
        for base, (size, end) in self.expected().items():
            try:
                actual_size = path_of(self.folder, base).stat().st_size
            except FileNotFoundError:
                actual_size = -1
            if actual_size < size:
                lost[base] = LostSegment(base, size, end, actual_size)
        return lost

    def renamed_files(self) -> set[int]:
        """The base offsets of segment files that the snapshot does not list, and which must have been renamed."""
        if not self.state:
            return set()
        known = {int(base) for base in self.state["sizes"]}
        return {base for base in base_offsets(self.folder) if base < self.state["offset"] and base not in known}


def current_segments(directory: Path) -> list[int]:
    """The base offsets of the segments in `directory`, in order.

    Excludes old segments whose merged replacement is installed, as during a compaction or after a crash in one.
    """
    try:
        groups = json.loads(read_file(directory / PLAN_NAME))
    except FileNotFoundError, ValueError:  # without a plan nothing is replaced
        groups = []
    replaced = {
        int(base)
        for first, *others in groups
        if not path_of(directory, first, LOG + MERGED).exists()
        for base in others
    }
    return [base for base in base_offsets(directory) if base not in replaced]


def lost_segments(directory: Path) -> dict[int, LostSegment]:
    """The missing or truncated segments. Checks twice, because a running broker may be replacing files."""
    first = Inventory(directory).lost()
    return {base: lost for base, lost in Inventory(directory).lost().items() if base in first} if first else {}


def _start(directory: Path) -> int:
    try:
        return int(read_file(directory / START_NAME))
    except FileNotFoundError, ValueError:
        return 0


def _state(directory: Path) -> dict[str, Any] | None:
    try:
        data = json.loads(read_file(directory / STATE_NAME))
        return data if data["schema"] == SCHEMA and data["offset"] >= 0 and data["sizes"] is not None else None
    except ValueError, KeyError, TypeError:
        return None
    except OSError as error:
        if is_exhausted(error):  # it exists, and callers must not treat it as missing
            raise
        return None


def read_point(directory: Path) -> RecoveryPoint | None:
    """The recovery point of a partition or journal. None if it is missing or torn."""
    try:
        return decode_point((directory / POINT_NAME).read_bytes())
    except FileNotFoundError:
        return None
