"""The backups in a repository, as described by the tags of its snapshots, and their retention. Pure.

A cut has the tags `cut`, `complete` or `incomplete`, `sequence=N`, `at=SECONDS`, `size=BYTES`, and `part=ID` for each
of its parts. A part has the tag `part`. Both have `lineage=ID`. Backups are ordered by sequence number, because the
clock may have been wrong.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, NamedTuple

import msgspec

CUT, PART = "cut", "part"
SHORT_ID_CHARS = 8  # older versions of restic report only this much of a new snapshot's ID
THINNING = ((2 * 3600, 1), (2 * 86400, 3600), (float("inf"), 86400))  # up to this age, one backup per interval
ALWAYS_KEPT = 3  # the newest backups, and the newest complete ones


class Cut(msgspec.Struct, frozen=True):
    """One backup."""

    id: str
    sequence: int
    at: float
    complete: bool
    size_bytes: int
    lineage: str
    parts: tuple[str, ...]

    def tags(self) -> list[str]:
        """All tags except the lineage."""
        facts = (f"sequence={self.sequence}", f"at={self.at:.3f}", f"size={self.size_bytes}")
        return [CUT, "complete" if self.complete else "incomplete", *facts, *(f"part={part}" for part in self.parts)]


class Catalog(NamedTuple):
    """`cuts` are sorted, newest first. `parts` has the lineage of each part. Other snapshots are ignored."""

    cuts: list[Cut]
    parts: dict[str, str]

    @classmethod
    def of(cls, snapshots: Iterable[Mapping[str, Any]]) -> Catalog:
        """Parse the output of `restic snapshots`."""
        cuts, parts = [], {}
        for snapshot in snapshots:
            id, tags = snapshot["id"][:SHORT_ID_CHARS], snapshot.get("tags") or ()
            values = dict(tag.split("=", 1) for tag in tags if "=" in tag)
            if PART in tags and "lineage" in values:
                parts[id] = values["lineage"]
            elif CUT in tags and values.keys() >= {"sequence", "at", "size", "lineage"}:
                used = tuple(tag.removeprefix("part=") for tag in tags if tag.startswith("part="))
                numbers = int(values["sequence"]), float(values["at"]), "complete" in tags, int(values["size"])
                cuts.append(Cut(id, *numbers, values["lineage"], used))
        return cls(sorted(cuts, key=lambda cut: (cut.sequence, cut.at), reverse=True), parts)

    @property
    def last_complete(self) -> Cut | None:
        """The newest complete backup."""
        return next((cut for cut in self.cuts if cut.complete), None)

    @property
    def writers(self) -> dict[str, int]:
        """The highest sequence number of each lineage."""
        return {cut.lineage: cut.sequence for cut in reversed(self.cuts)}

    def has_active_original(self, inherited: Mapping[str, int], lineage: str) -> bool:
        """Whether another home has written since the `writers` were inherited. Once this home has begun its
        `lineage`, younger ones must yield to it, and do not count.
        """
        return any(
            sequence > inherited.get(writer, 0) and (not lineage or writer in inherited)
            for writer, sequence in self.writers.items()
        )

    def expired(
        self, keep_s: float, age_s: Callable[[float], float], lineage: str, in_use: Collection[str]
    ) -> list[str]:
        """The snapshots to delete, cuts first. The unused parts of a younger lineage may belong to a running backup."""
        kept = self._retained(keep_s, age_s)
        needed = {*in_use, *(part for cut in kept for part in cut.parts)}
        referenced = {part for cut in self.cuts for part in cut.parts}
        expired = [cut.id for cut in self.cuts if cut not in kept]
        for part, owner in self.parts.items():
            if part in needed:
                continue
            may_await_its_cut = part not in referenced and first_sequence(owner) > first_sequence(lineage)
            if not may_await_its_cut:
                expired.append(part)
        return expired

    def _retained(self, keep_s: float, age_s: Callable[[float], float]) -> set[Cut]:
        complete = [cut for cut in self.cuts if cut.complete]
        intervals: dict[tuple[int, float], Cut] = {}
        for cut in (*complete, *self.cuts):  # an incomplete backup never displaces a complete one
            if (age := age_s(cut.at)) <= keep_s:
                interval = next(interval for until_s, interval in THINNING if age <= until_s)
                intervals.setdefault((interval, cut.at // interval), cut)
        return {*self.cuts[:ALWAYS_KEPT], *complete[:ALWAYS_KEPT], *intervals.values()}


def first_sequence(lineage: str) -> int:
    """The sequence number of a lineage's first backup."""
    return int(lineage.partition("-")[0])
