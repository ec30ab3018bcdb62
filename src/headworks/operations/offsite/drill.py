"""The restore drill: restores the latest complete backup with only the kit, checks it, and starts its servers."""

import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from headworks.errors import Corrupt, Error, NotFound, Unavailable
from headworks.foundation.timeline import timeline_of
from headworks.home import Layout
from headworks.host.offsite_status import BackupStatus, DrillStatus, read_status, write_status
from headworks.names import short
from headworks.operations.backup.dumps import data_dirs_of
from headworks.operations.backup.progress import Progress
from headworks.operations.backup.scratch import scratch_directory
from headworks.operations.backup.writing import stored_state
from headworks.operations.offsite.catalog import Cut
from headworks.operations.offsite.fetching import catalog_of, check_space, downloaded, restore_cut
from headworks.operations.offsite.keys import open_repository
from headworks.operations.offsite.kit import Offsite, from_kit_alone
from headworks.operations.offsite.restic import Restic
from headworks.operations.offsite.sandbox import can_serve, run_in_sandbox
from headworks.operations.offsite.shipping import locked
from headworks.operations.offsite.unit_programs import external_programs
from headworks.store.sqlite.backup import integrity_problem
from headworks.streams.log.recovery.damage_search import check_topics

SCHEMA = "hw.drill/1"
RETRY_S_MAX = 6 * 3600.0  # after a failed drill
RESERVE, RESERVE_BYTES_MAX = 0.15, 20 << 30  # of the disk stays free for the running platform


def is_due(home: Path, offsite: Offsite) -> bool:
    """Whether the scheduled task has to run a drill now."""
    status, every_s = read_status(home, DrillStatus), offsite.settings.drill_every_s
    interval_s = min(every_s, RETRY_S_MAX) if status.error else every_s
    is_recent = status.last_at is not None and 0 <= timeline_of(home).now().age_s(status.last_at) < 0.95 * interval_s
    return read_status(home, BackupStatus).complete_at is not None and not is_recent


@contextmanager
def scratch_home(home: Path, parent: Path, progress: Progress) -> Iterator[Path]:
    """An unused path for a restored copy. Expired backups are not deleted while it exists."""
    (home / Layout.OFFSITE).mkdir(mode=0o700, exist_ok=True)
    with locked(home, "drill", progress), scratch_directory(parent, "headworks-copy-") as scratch:
        yield scratch / "home"


def drill(home: Path, offsite: Offsite, progress: Progress) -> dict[str, Any]:
    """Run a drill, and record its result. Raises Error if it fails."""
    previous = read_status(home, DrillStatus)
    status = DrillStatus(time.time(), previous.passed_at, unreadable_at=previous.unreadable_at)
    try:
        with scratch_home(home, Path(offsite.settings.drill_directory or home / Layout.OFFSITE), progress) as copy:
            open_repository(home, offsite.restic)
            with from_kit_alone(offsite, copy.parent) as restic:
                cut, restored = _restore(restic, copy, progress, status)
            result = _check(home, copy, progress) | {"topics": restored["topics"]}
    except (Error, OSError) as error:
        status.error = error.message if isinstance(error, Error) else str(error)
        write_status(home, status)
        raise Error(f"the drill failed: {status.error}", hint=getattr(error, "hint", "")) from error
    status.passed_at, status.unreadable_at = time.time(), None
    write_status(home, status)
    facts = {"at": cut.at, "snapshot": cut.id, "size_bytes": cut.size_bytes}
    return {"schema": SCHEMA, **facts, **result, "not_in_kit": list(offsite.kit.attachments.missing)}


def _restore(restic: Restic, copy: Path, progress: Progress, status: DrillStatus) -> tuple[Cut, dict[str, Any]]:
    cut = catalog_of(restic).last_complete
    if cut is None:
        raise NotFound("the repository has no complete backup", hint="run `hw backup` to see what is missing")
    reserve_bytes = min(RESERVE_BYTES_MAX, int(shutil.disk_usage(copy.parent).total * RESERVE))
    try:
        check_space(cut, copy.parent, reserve_bytes)
    except Unavailable as error:
        raise Unavailable(error.message, hint="set `backup.drill_directory` to a larger disk") from None
    try:
        with downloaded(restic, cut, progress) as archive:
            return cut, restore_cut(restic, archive, copy, progress)
    except (Unavailable, Corrupt) as error:
        status.unreadable_at = time.time()
        error.hint = "the next backup verifies all data and repairs the repository; run `hw backup` to do that now"
        raise


def _check(home: Path, copy: Path, progress: Progress) -> dict[str, Any]:
    progress.begin("checking the store, the topics and the programs")
    _check_platform(copy)
    external = external_programs(home, copy)
    servers = [item.spec for item in data_dirs_of(copy, stored_state(copy)) if item.data.backup]
    started = [spec.full_name for spec in servers if can_serve(spec)]
    for unit in started:
        progress.begin(f"starting {short(unit)}")
        run_in_sandbox(home, copy, unit)
    not_started = [spec.full_name for spec in servers if not can_serve(spec)]
    return {"started": started, "not_started": not_started, "external_programs": external}


def _check_platform(copy: Path) -> None:
    if problem := integrity_problem(copy / Layout.STORE_FILE):
        raise Corrupt(f"the restored store is corrupt ({problem})")
    if stored_state(copy).spec is None:
        raise Corrupt("the restored store has no readable configuration")
    for damage in check_topics(copy, lambda: False).damaged:
        raise Corrupt(damage.message.replace(f"{copy}/", ""), hint="run `hw doctor records` to check the original")
