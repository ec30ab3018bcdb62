"""The report of a backup: which data it lacks. It is stored in the archive, and `hw restore` prints it again."""

from typing import Any

import msgspec

from headworks.home import Layout

REPORT = f"{Layout.RESTORED}/report.json"
FALLBACK_SUFFIX = ".fallback"


class Omission(msgspec.Struct, frozen=True):
    """Data that is not in the backup. Omissions that are not `expected` make the backup incomplete."""

    name: str
    reason: str
    expected: bool = False


class PhysicalCopy(msgspec.Struct):
    """The physical files of a server with a write-ahead log. Only the same server on the same CPU type reads them."""

    unit: str
    directory: str
    dump: str  # where a dump is loaded from; the fallback has this name with `FALLBACK_SUFFIX`
    machine: str
    libc: str
    dump_at: float | None = None  # of the fallback, if there is one
    has_log: bool = False  # otherwise the files are unusable


class SavedTarget(msgspec.Struct, frozen=True):
    """A file or directory that a stage writes. Of an archive's directory, only the archive's own files count."""

    path: str
    is_archive: bool = False


class Report(msgspec.Struct):
    """Filled in while the backup is written. Paths are relative to the home, or absolute."""

    omitted: list[Omission] = []
    changed: list[str] = []  # user files that were modified or deleted during the copy
    dumps: list[str] = []  # units
    config_files: list[str] = []
    snapshots: list[str] = []  # units whose running servers were saved at the instant of the backup
    targets: list[SavedTarget] = []  # outside apps and volumes
    bases: list[PhysicalCopy] = []
    saved_at: dict[str, float] = {}  # parts captured at a different time, with that time

    @property
    def is_complete(self) -> bool:
        """Whether the backup has a consistent copy of everything that it is meant to hold."""
        return not self.changed and all(omission.expected for omission in self.omitted)

    @property
    def first_gap(self) -> str:
        """One reason why the backup is incomplete, or an empty string."""
        gaps = [f"{omission.name} is missing ({omission.reason})" for omission in self.omitted if not omission.expected]
        return next(iter([*gaps, *(f"{name} changed during the copy" for name in self.changed)]), "")

    def covers(self, directory: str) -> bool:
        """Whether the directory was not omitted, and no file in it is unexpectedly missing or inconsistent."""
        gaps = (omission.name for omission in self.omitted if not omission.expected or omission.name == directory)
        return not any(f"{name}/".startswith(f"{directory}/") for name in (*gaps, *self.changed))

    def omit(self, name: str, reason: str, *, expected: bool = False) -> None:
        """Add an omission."""
        self.omitted.append(Omission(name, reason, expected))

    def fields(self) -> dict[str, Any]:
        """The JSON form."""
        return {"complete": self.is_complete, **msgspec.to_builtins(self)}
