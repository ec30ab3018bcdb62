"""The hidden file `.PREFIX.corrections`, which lists the loads and corrections of an archive.

It is committed together with the files that they change. Readers never apply it to rows. The rows that correction N
has removed and added are in the directory `.PREFIX.correction-N`, for an undo, and expire with their days.
"""

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Literal

import msgspec

from headworks.errors import Corrupt
from headworks.foundation import files
from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.history.files.file_names import DAY_MS, day_of
from headworks.history.files.loaded_timings import LoadedKeys, load_sources
from headworks.history.files.storage import DirectoryStorage, Storage
from headworks.model.signals.spans import CollectingSource
from headworks.signals.moves import Move, after_moves

CORRECTIONS_MAX, MOVES_MAX = 10_000, 100_000
Periods = list[tuple[int, int]]
Action = Literal["load", "delete", "set", "deduplicate", "retype", "undo"]


class Correction(msgspec.Struct, omit_defaults=True):
    """A load, correction or undo. Its removed and added rows lie between `start_ms` and the exclusive `end_ms`."""

    number: int
    at: float
    by: str
    note: str
    action: str
    description: str
    start_ms: int = 0
    end_ms: int = 0
    removed: int = 0
    added: int = 0
    undone_by: int = 0
    former_types: dict[str, str] = {}  # of the columns that it has retyped
    former_columns: dict[str, str] = {}  # the types of those that it has widened, and "" for those that it has added
    filled: Periods = []  # the gaps that a load has closed
    recomputed: Periods = []  # where a later recompute has replaced the rows


class Journal(msgspec.Struct, omit_defaults=True):
    """In the `changed` periods, the archive differs from the topic on purpose. Of these, `corrected` have lost rows.

    `columns` is an Arrow schema. It overrides that of each writer's files up to the number in `columns_until`.
    `timings` has the intervals of the loaded keys. `moves` outlast the entries of their corrections.
    """

    corrections: list[Correction] = []
    changed: Periods = []
    corrected: Periods = []
    columns: bytes = b""
    columns_until: dict[str, int] = {}
    timings: list[LoadedKeys] = []
    moves: list[Move] = []

    @property
    def next_number(self) -> int:
        """The number of the next correction."""
        return self.corrections[-1].number + 1 if self.corrections else 1

    @property
    def in_effect(self) -> list[Correction]:
        """The loads and corrections that are not undone. An undo can itself be undone."""
        effective = dict[int, Correction]()
        for correction in reversed(self.corrections):
            if correction.undone_by not in effective:
                effective[correction.number] = correction
        return [correction for correction in reversed(effective.values()) if correction.action != "undo"]

    @property
    def filled(self) -> Periods:
        """The periods whose gaps were closed by loads."""
        return [period for correction in self.in_effect for period in correction.filled]

    def sources(self, collecting: Sequence[CollectingSource], topic: str) -> list[CollectingSource]:
        """The sources of the rows as they are now: those that were `collecting` them, and the loads."""
        return [*after_moves(collecting, topic, self.moves_in_effect), *load_sources(self.timings, topic)]

    @property
    def moves_in_effect(self) -> list[Move]:
        """The moves that are not undone."""
        undone = self._undone if self.moves else set()
        return [move for move in self.moves if move.correction not in undone]

    @property
    def _undone(self) -> set[int]:
        return {entry.number for entry in self.corrections} - {entry.number for entry in self.in_effect}

    def save(self, directory: Path, prefix: str) -> None:
        """Write the file durably, with the latest corrections."""
        forgotten = self._undone.intersection(entry.number for entry in self.corrections[:-CORRECTIONS_MAX])
        self.moves = [move for move in self.moves if move.correction not in forgotten]
        del self.corrections[:-CORRECTIONS_MAX]
        files.replace(directory / f".{prefix}.corrections", msgspec.json.encode(self), durable=True, mode=0o666)


def read_journal(storage: Storage) -> Journal:
    """Raises Corrupt, because deleted rows could return from the topic without the journal."""
    if not isinstance(storage, DirectoryStorage):
        return Journal()
    name = f".{storage.prefix}.corrections"
    try:
        return msgspec.json.decode(storage.read_hidden(name), type=Journal)
    except FileNotFoundError:
        return Journal()
    except ValueError as error:
        raise Corrupt(f"cannot read {storage.directory / name}: {error}", hint="restore the file") from error


def with_days(periods: Periods, days: Iterable[int]) -> Periods:
    """Add days, counted from 1970, and join adjacent periods."""
    joined = Periods()
    for start_ms, end_ms in sorted([*periods, *((day * DAY_MS, (day + 1) * DAY_MS) for day in days)]):
        if joined and start_ms <= joined[-1][1]:
            joined[-1] = joined[-1][0], max(joined[-1][1], end_ms)
        else:
            joined.append((start_ms, end_ms))
    return joined


def undo_directory(directory: Path, prefix: str, number: int) -> Path:
    """It has Parquet files named `DAY.removed-NUMBER` and `DAY.added-NUMBER`."""
    return directory / f".{prefix}.correction-{number}"


def expired_undo_files(storage: DirectoryStorage, before_ms: int) -> list[Path]:
    """Those of the days that have ended by this time. The days of a clock that was never set are exempt."""
    first_day, kept_day = day_of(round(CLOCK_UNSET_BEFORE * 1000)), day_of(before_ms)
    expired = list[Path]()
    for correction in read_journal(storage).corrections:
        if correction.start_ms < before_ms:
            directory = undo_directory(storage.directory, storage.prefix, correction.number)
            with suppress(FileNotFoundError):
                expired += [directory / name for name in os.listdir(directory) if first_day <= name < kept_day]
    return sorted(expired)
