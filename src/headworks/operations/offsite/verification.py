"""Finds and repairs damage in a repository, so that the next backup does not build on data that is gone.

restic skips the data that its index lists. Once the index matches the intact packs again, a backup uploads what is
missing. Earlier backups may stay damaged; `catalog.py` marks them, and lets them expire. Read next: `shipping.py`.
"""

import hashlib
import re
from collections.abc import Collection, Sequence

from headworks.errors import Corrupt
from headworks.foundation import files
from headworks.operations.backup.progress import Progress
from headworks.operations.offsite.restic import Restic

SET_ASIDE = "damaged"  # a directory in the repository that restic ignores
REASON_CHARS_MAX = 200
LOCAL_READ_BYTES = 100 * 10**9
REMOTE_READ_BYTES = 100 * 10**6  # downloads can be metered or slow, and they delay the backup
_CORRUPT_PACK = re.compile(r"(?:Pack ID does not match, want|pack) ([0-9a-f]{64})(?:, got| contains \d+ errors)")
_INDEX_PROBLEM = re.compile(
    r"^.*(?:pack \w+: (?:does not exist|unexpected file size)|error loading index|LoadIndex|index is damaged).*$", re.M
)


class Unrepaired(Corrupt):
    """New backups could refer to the damaged data. `packs` are those with wrong content."""

    packs: Sequence[str] = ()


class Verification:
    """`may_repair` is false if the repository is append-only."""

    def __init__(self, restic: Restic, progress: Progress, *, may_repair: bool) -> None:
        self._restic, self._progress, self._may_repair = restic, progress, may_repair

    def run(self, read_bytes: float, known_corrupt: Collection[str] = ()) -> bool:
        """Check the structure, and read this much of the data. Returns whether snapshots may lack data.

        Raises Unrepaired. The structure comes first, because restic retries a missing pack for minutes.
        """
        self._progress.begin("verifying the repository")
        corrupt = self._restic.existing_packs(known_corrupt)
        report = self._restic.check()
        if report or corrupt:
            self._repair(report, corrupt)
        if read_bytes and (data_report := self._restic.check(read_bytes)):
            self._repair(data_report, corrupt_packs(data_report))
            return True
        return bool(report or known_corrupt)

    def _repair(self, report: str, corrupt: list[str]) -> None:
        restic = self._restic
        if self._may_repair:
            self._progress.announce("the repository is damaged; repairing it")
            restic.clear_cache()  # it may have copies of the lost files
            if corrupt and not restic.salvage(corrupt):
                self._set_aside(corrupt)
            restic.rebuild_index()
            report, corrupt = restic.check(), restic.existing_packs(corrupt)
        problem = _INDEX_PROBLEM.search(report)
        if problem is None and not corrupt:
            return
        if not self._may_repair:
            hint = "run `hw backup --maintain KIT --keep-for TIME --read-all` on a trusted machine to repair it"
        elif corrupt:
            hint = "install restic 0.17 or later, or move that file out of the repository's directory `data`"
        else:
            hint = "check its disk, or choose a new repository"
        reason = problem[0][:REASON_CHARS_MAX] if problem else f"pack {corrupt[0]} has wrong content"
        error = Unrepaired(f"the repository is damaged: {reason}", hint=hint)
        error.packs = corrupt
        raise error

    def _set_aside(self, packs: list[str]) -> None:
        """Older versions of restic cannot remove a pack. In a directory, its name is the hash of its content."""
        if (root := self._restic.local_path) is None:
            return
        for pack in packs:
            path = root / "data" / pack[:2] / pack
            with path.open("rb") as file:
                is_corrupt = hashlib.file_digest(file, "sha256").hexdigest() != pack
            if is_corrupt:
                (root / SET_ASIDE).mkdir(mode=0o700, exist_ok=True)
                path.rename(root / SET_ASIDE / pack)
                files.sync(path.parent)


def default_read_bytes(restic: Restic) -> int:
    """How much data a verification reads unless `verify_per_day` is set."""
    return REMOTE_READ_BYTES if restic.local_path is None else LOCAL_READ_BYTES


def corrupt_packs(report: str) -> list[str]:
    """The packs with wrong content in the output of `restic check`."""
    return sorted(set(_CORRUPT_PACK.findall(report)))


def damaged_among(restic: Restic, snapshots: Sequence[str]) -> list[str]:
    """The snapshots that lack data, found by bisection."""
    if not snapshots or restic.is_indexed(snapshots):
        return []
    if len(snapshots) == 1:
        return list(snapshots)
    half = len(snapshots) // 2
    return damaged_among(restic, snapshots[:half]) + damaged_among(restic, snapshots[half:])
