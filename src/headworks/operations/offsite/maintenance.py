"""Repairs and thins a repository from a trusted machine, for a platform that may only append to it."""

import math
import os
import time
from collections.abc import Mapping
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from headworks.operations.backup.progress import Progress
from headworks.operations.offsite.catalog import SHORT_ID_CHARS, Catalog
from headworks.operations.offsite.kit import Kit
from headworks.operations.offsite.restic import Restic
from headworks.operations.offsite.verification import Verification, default_read_bytes

UPLOAD_S_MAX = 7 * 86400.0  # a younger part may belong to a backup that is in progress, or that is being retried
CREDENTIALS = ("AWS_", "AZURE_", "B2_", "GOOGLE_", "OS_", "RCLONE_", "RESTIC_REST_")  # prefixes of variables


class Maintained(NamedTuple):
    """The number of backups that were deleted and kept."""

    deleted: int
    kept: int


def with_trusted_access(kit: Kit, repository: str | None, shell: Mapping[str, str]) -> Kit:
    """The kit with this machine's credentials for the store. Another address also uses this machine's SSH settings."""
    own = {name: value for name, value in shell.items() if name.startswith(CREDENTIALS)}
    attachments = replace(kit.attachments, files={n: file for n, file in kit.attachments.files.items() if n not in own})
    if repository:
        own["RESTIC_REPOSITORY"] = repository if ":" in repository else os.path.abspath(repository)
        attachments = replace(attachments, ssh=None)
    return replace(kit, env=kit.env | own, attachments=attachments)


def maintain(restic: Restic, keep_s: float, progress: Progress, *, read_all: bool = False) -> Maintained:
    """Raises Error."""
    restic.unlock(has_waited=False)
    read_bytes = math.inf if read_all else default_read_bytes(restic)
    may_lack_data = Verification(restic, progress, may_repair=True).run(read_bytes)
    snapshots, now = restic.snapshots(), time.time()
    catalog = Catalog.of(snapshots)
    if not catalog.cuts:
        return Maintained(0, 0)
    marked = catalog.history[0].damaged
    if may_lack_data and not restic.is_indexed([id for id in catalog.snapshots if id not in marked]):
        progress.announce("warning: nothing is deleted until the platform's next backup has assessed the damage")
        return Maintained(0, len(catalog.cuts))
    referenced = {part for cut in catalog.cuts for part in cut.parts}
    recent = {
        snapshot["id"][:SHORT_ID_CHARS]
        for snapshot in snapshots
        if now - datetime.fromisoformat(snapshot["time"]).timestamp() < UPLOAD_S_MAX
    }
    expired = catalog.expired(keep_s, lambda at: now - at, catalog.history[0].lineage, recent - referenced)
    progress.begin("deleting expired backups")
    restic.forget(expired)
    if not may_lack_data or set(marked).intersection(catalog.snapshots).issubset(expired):  # otherwise restic refuses
        restic.prune()
    deleted = len({cut.id for cut in catalog.cuts}.intersection(expired))
    return Maintained(deleted, len(catalog.cuts) - deleted)
