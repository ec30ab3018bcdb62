"""The backups in a repository, as described by the tags of its snapshots, and their retention. Pure.

A cut has the tags `cut`, `complete` or `incomplete`, `sequence=N`, `at=SECONDS`, `size=BYTES`, `part=ID` for each of
its parts, and `damaged=ID` for each earlier snapshot that was known to lack data. A part has the tag `part`. Backups
are ordered by sequence number, because the clock may have been wrong.

Both have `lineage=FIRST-RANDOM[-GENERATION]`, which identifies the home that wrote them. A takeover begins a lineage of
the next generation, and the highest generation owns the repository. Within a generation, a restored copy yields to its
original.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, NamedTuple

import msgspec

CUT, PART = "cut", "part"
SHORT_ID_CHARS = 8  # older versions of restic report only this much of a new snapshot's ID
THINNING = ((2 * 3600, 1), (2 * 86400, 3600), (float("inf"), 86400))  # up to this age, one backup per interval
ALWAYS_KEPT = 3  # the newest backups, and the newest complete ones
DAMAGED_KEPT_S = 36 * 3600.0  # until another verification has confirmed the damage; a listing may have been partial


class Cut(msgspec.Struct, frozen=True):
    """One backup."""

    id: str
    sequence: int
    at: float
    complete: bool
    size_bytes: int
    lineage: str
    parts: tuple[str, ...]
    damaged: tuple[str, ...] = ()  # earlier snapshots

    def tags(self) -> list[str]:
        """All tags except the lineage."""
        facts = (f"sequence={self.sequence}", f"at={self.at:.3f}", f"size={self.size_bytes}")
        snapshots = (*(f"part={id}" for id in self.parts), *(f"damaged={id}" for id in self.damaged))
        return [CUT, "complete" if self.complete else "incomplete", *facts, *snapshots]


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
                numbers = int(values["sequence"]), float(values["at"]), "complete" in tags, int(values["size"])
                cuts.append(Cut(id, *numbers, values["lineage"], _values(tags, "part"), _values(tags, "damaged")))
        return cls(sorted(cuts, key=lambda cut: (cut.sequence, cut.at), reverse=True), parts)

    @property
    def snapshots(self) -> list[str]:
        """The IDs of all parts and cuts."""
        return [*self.parts, *(cut.id for cut in self.cuts)]

    @property
    def generation(self) -> int:
        """The owner's generation."""
        return max((generation_of(cut.lineage) for cut in self.cuts), default=0)

    @property
    def history(self) -> list[Cut]:
        """The owner's backups and those of its predecessors, without the ones that they made after a takeover."""
        takeovers = {(generation_of(lineage), first_sequence(lineage)) for lineage in self.writers}
        return [
            cut
            for cut in self.cuts
            if not any(later > generation_of(cut.lineage) and first <= cut.sequence for later, first in takeovers)
        ]

    @property
    def superseded(self) -> list[Cut]:
        """The backups outside the `history`."""
        history = set(self.history)
        return [cut for cut in self.cuts if cut not in history]

    @property
    def damaged(self) -> set[str]:
        """The IDs of the backups that cannot be restored completely."""
        reported = {id for latest in self.history[:1] for id in latest.damaged}
        intact = self.parts.keys() - reported
        return {cut.id for cut in self.cuts if cut.id in reported or not intact.issuperset(cut.parts)}

    @property
    def last_complete(self) -> Cut | None:
        """The owner's newest complete backup."""
        return next((cut for cut in self.history if cut.complete), None)

    @property
    def writers(self) -> dict[str, int]:
        """The highest sequence number of each lineage."""
        return {cut.lineage: cut.sequence for cut in reversed(self.cuts)}

    def has_active_original(self, inherited: Mapping[str, int], lineage: str) -> bool:
        """Whether another home of the owner's generation has written since the `writers` were inherited. Once this
        home has begun its `lineage`, younger ones must yield to it, and do not count.
        """
        generation = max(self.generation, generation_of(lineage))
        return any(
            not lineage or writer in inherited or _seniority(writer) < _seniority(lineage)
            for writer, sequence in self.writers.items()
            if generation_of(writer) == generation and sequence > inherited.get(writer, 0)
        )

    def expired(
        self, keep_s: float, age_s: Callable[[float], float], lineage: str, in_use: Collection[str]
    ) -> list[str]:
        """The snapshots to delete, cuts first. The unused parts of a younger lineage may belong to a running backup."""
        lost, damaged = self._lost(age_s), self.damaged
        history = [cut for cut in self.history if lost.isdisjoint((cut.id, *cut.parts))]
        intact = [cut for cut in history if cut.id not in damaged]
        kept = {*history[:ALWAYS_KEPT], *[cut for cut in intact if cut.complete][:ALWAYS_KEPT]}
        salvageable = [cut for cut in history if cut.id in damaged]
        superseded = [cut for cut in self.superseded if lost.isdisjoint((cut.id, *cut.parts))]
        for cuts in (intact, salvageable, superseded):  # none of these displaces a backup of another
            kept |= _thinned(cuts, keep_s, age_s)
        needed = {*in_use, *(part for cut in kept for part in cut.parts)}
        referenced = {part for cut in self.cuts for part in cut.parts}
        expired = [cut.id for cut in self.cuts if cut not in kept]
        for part, owner in self.parts.items():
            if part in needed:
                continue
            may_await_its_cut = part not in referenced and _seniority(owner) > _seniority(lineage)
            if not may_await_its_cut:
                expired.append(part)
        return expired

    def _lost(self, age_s: Callable[[float], float]) -> set[str]:
        """The snapshots that have stayed damaged. restic prunes nothing while they exist."""
        history = self.history
        confirmed = {id for cut in history if age_s(cut.at) > DAMAGED_KEPT_S for id in cut.damaged}
        return {id for latest in history[:1] if age_s(latest.at) <= DAMAGED_KEPT_S for id in latest.damaged} & confirmed


def _thinned(cuts: list[Cut], keep_s: float, age_s: Callable[[float], float]) -> set[Cut]:
    intervals: dict[tuple[int, float], Cut] = {}
    for cut in sorted(cuts, key=lambda cut: not cut.complete):  # an incomplete backup never displaces a complete one
        if (age := age_s(cut.at)) <= keep_s:
            interval = next(interval for until_s, interval in THINNING if age <= until_s)
            intervals.setdefault((interval, cut.at // interval), cut)
    return set(intervals.values())


def _values(tags: Iterable[str], name: str) -> tuple[str, ...]:
    return tuple(tag.removeprefix(f"{name}=") for tag in tags if tag.startswith(f"{name}="))


def first_sequence(lineage: str) -> int:
    """The sequence number of a lineage's first backup."""
    return int(lineage.partition("-")[0])


def generation_of(lineage: str) -> int:
    """The number of takeovers before a lineage."""
    fields = lineage.split("-")
    return int(fields[2]) if len(fields) > 2 else 0


def _seniority(lineage: str) -> tuple[int, str]:
    """Lower for an older lineage. The name decides between two that began at once."""
    return first_sequence(lineage), lineage
