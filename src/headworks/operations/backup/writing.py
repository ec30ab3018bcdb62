"""Writes the content of a backup: a description, the home, and the checksums of both.

    headworks-backup.json     see `describe`
    secrets/… data/… …        the files of the home
    runtime/restored/…        configuration files, targets of stages, the report (`report.py`), a later description
    headworks-checksums       a line of JSON for each entry: [name, SHA-256 of a file, or the target of a link]

Read next: `archive_file.py`, which calls this, and `restoring.py`.
"""

import json
import math
import stat
import time
from collections.abc import Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

import headworks
from headworks.client import OUTAGE_TIMEOUT_S, Client
from headworks.client.boot import pid_of
from headworks.client.find_home import shown_name
from headworks.client.responses import Values
from headworks.config.reading.applied_from import applied_from
from headworks.core.apply_config import with_derived
from headworks.errors import Error
from headworks.foundation.file_locks import backup_locks, locked
from headworks.home import Layout
from headworks.host.data_directories import DataDirectory
from headworks.model.limits import NAME
from headworks.model.releases.releases import OF_PLATFORM
from headworks.model.signals.spans import SAVE_PATH
from headworks.model.state import State
from headworks.operations.backup.archive import CHUNK_BYTES, Archive
from headworks.operations.backup.config_files import save_config
from headworks.operations.backup.dumps import data_dirs_of, save_data_dir
from headworks.operations.backup.exclusions import (
    Exclusions,
    exclude_unused_builds,
    has_hosted_topics,
    report_external,
    report_unmanaged,
)
from headworks.operations.backup.instant import Instant, instant_of, open_file
from headworks.operations.backup.platform_directory import save_directory
from headworks.operations.backup.report import REPORT, Report
from headworks.operations.backup.selection import entries
from headworks.operations.backup.servers import Servers
from headworks.operations.backup.stage_targets import StageTargets
from headworks.operations.backup.user_files import UserFiles
from headworks.operations.backup.volumes import select_volumes
from headworks.store.sqlite.backup import SqliteSnapshot
from headworks.system.loop.stored_state import state_in

SCHEMA = "hw.backup/1"
VALUES, VALUES_BATCH_SIZE = f"{Layout.STORE_FOLDER}/values.json", 10_000
DEVICES = f"{Layout.STORE_FOLDER}/devices.msgpack"
NOTICE = "This backup contains the secrets of the platform in plain text. Store it securely."
TICK_S = 0.01  # file times lag behind the clock by up to one kernel tick


class Written(NamedTuple):
    """The result of `write_backup`."""

    description: dict[str, Any]
    report: Report
    covered: list[DataDirectory]  # for `record_backup`, once the backup is durable


def write_backup(home: Path, archive: Archive, exclude: Sequence[str] = ()) -> Written:
    """Fill and finish an archive."""
    report = Report()
    exclusions = Exclusions(report, exclude)
    planned = stored_state(home)
    with (
        ExitStack() as locks,
        closing(Servers(home, planned, archive, exclusions, report)) as servers,
        closing(StageTargets(home, planned.spec, report)) as targets,
    ):
        for path in backup_locks(home):
            locks.enter_context(locked(path, shared=True))
        servers.prepare(lambda: archive.describe(describe(home, Instant(time.time()))))
        _save_spans(home)
        with instant_of(home, servers, targets) as instant:
            state, description = _state_in(instant.store, home, report), describe(home, instant)
            if has_hosted_topics(home, state):
                description["topics"] = []
            archive.describe(description)
            archive.progress.begin("saving the platform")
            _save_platform(home, instant, archive)
            instant.close()  # dumps may take long, and the open snapshot keeps the store from checkpointing
            servers.save_logs()
            exclusions.paths |= servers.saved
            instant_at = instant.at - TICK_S if instant.paused_s else math.inf
            _save_user_data(home, state, archive, exclusions, targets=targets, instant_at=instant_at)
            archive.store_references(report)
    for name, error in (instant.unreadable | archive.unreadable).items():
        report.omit(name, f"cannot be read ({error})")
    data_dirs = data_dirs_of(home, state)
    for data_dir in data_dirs:
        if any(base.directory == data_dir.name and not base.has_log for base in report.bases):
            archive.add_bytes(data_dir.record_name, data_dir.filled_record())  # the restore discards the files
    archive.add_bytes(REPORT, json.dumps(report.fields(), indent=1).encode())
    archive.finish()
    covered = [item for item in data_dirs if report.covers(item.name) and not exclusions.skips_tree(item.name)]
    return Written(description, report, covered)


def stored_state(home: Path) -> State:
    """The units and runs in the store of a running or stopped platform; none if it is damaged."""
    if not (home / Layout.STORE_FILE).exists():
        return State()
    with closing(SqliteSnapshot(home / Layout.STORE_FILE)) as store:
        store.take()
        return _state_in(store, home, Report())


def describe(home: Path, instant: Instant) -> dict[str, Any]:
    """Build the backup's description."""
    topics = [name for name, _ in instant.folders if name.startswith(f"{Layout.TOPICS}/")]
    return {
        "schema": SCHEMA,
        "notice": NOTICE,
        "platform": shown_name(home),
        "home": str(home),
        "directory": applied_from(home).folder,
        "owner": [home.stat().st_uid, home.stat().st_gid],
        "mode": stat.S_IMODE(home.stat().st_mode),
        "at": instant.at,
        "version": headworks.__version__,
        "paused_s": round(instant.paused_s, 6),
        "topics": sorted({Path(name).name.rpartition("-")[0] for name in topics}),
        "apps": [name for name in _names(home / Layout.APPS) if name != OF_PLATFORM and NAME.fullmatch(name)],
        "secrets": [name for name in _names(home / Layout.SECRETS) if not name.startswith(".")],
    }


def newest_values(home: Path) -> bytes | None:
    """Serialize the current values, since the platform flushes its own file only every few seconds.

    Returns None if the platform is down, in which case that file is complete.
    """
    if pid_of(home, "system") is None:
        return None
    client, values = Client(home, away_s=OUTAGE_TIMEOUT_S), list[Any]()
    while page := client.fetch(
        Values, "GET", "/v1/values", after=values[-1]["name"] if values else None, limit=VALUES_BATCH_SIZE
    )["values"]:
        values += page
    return json.dumps({"seq": max((value["seq"] for value in values), default=0), "values": values}).encode()


def _newest_devices(home: Path) -> bytes | None:
    """Like `newest_values`. With None, the backup has the stored file, which may be much older."""
    if pid_of(home, "system") is None:
        return None
    status, content = Client(home, away_s=OUTAGE_TIMEOUT_S).exchange("GET", "/v1/devices/snapshot")
    return content if status == 200 else None


def _save_spans(home: Path) -> None:
    """Reports count only the readings inside collection spans, which the platform otherwise stores once a minute."""
    if pid_of(home, "system") is not None:
        Client(home, away_s=OUTAGE_TIMEOUT_S).exchange("POST", SAVE_PATH)


def _platform_start(home: Path, instant: Instant) -> bytes:
    """The number of the platform start that the backup interrupts; empty when the platform is down."""
    if pid_of(home, "boot") is None or Layout.SYSTEM_FOLDER not in dict(instant.folders):
        return b""
    content = next((file.data for file in instant.files if file.name == Layout.PLATFORM_START), None)
    return (content or b"").partition(b" ")[0]


def _names(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.iterdir()) if directory.is_dir() else []


def _state_in(store: SqliteSnapshot | None, home: Path, report: Report) -> State:
    """The units and runs in the snapshot. A damaged store must not prevent saving everything else."""
    if store is None:
        return State()
    try:
        return with_derived(state_in(store, home))
    except (Error, msgspec.DecodeError, LookupError, ValueError) as error:
        report.omit("dumps", f"the applied configuration cannot be read ({error})")
        return State()


def _save_platform(home: Path, instant: Instant, archive: Archive) -> None:
    for name, status in instant.folders:
        archive.add_directory(name, status)
    if instant.store is not None:
        copy = archive.scratch / "store.sqlite"
        instant.store.copy_to(copy)
        archive.add_copy(Layout.STORE_FILE, copy, (home / Layout.STORE_FILE).stat())
    current = {VALUES: newest_values(home), DEVICES: _newest_devices(home)}
    for name, content in current.items():
        if content is not None:
            archive.add_bytes(name, content)
    if number := _platform_start(home, instant):
        archive.add_bytes(Layout.RESTORED_START, number)
    for file in instant.files:
        if current.get(file.name) is not None:
            continue
        if file.name == Layout.PLATFORM_START and file.data:  # the processes of this start are not in the backup
            file.data = file.data.partition(b" ")[0]
            file.size = len(file.data)
        archive.add_file(file)
    for name, entry in entries(home, loose=True):
        try:
            if entry.is_dir():
                archive.add_directory(name, entry.stat())
            elif entry.is_file():
                with closing(open_file(name, entry.path, CHUNK_BYTES)) as file:
                    archive.add_file(file)
        except FileNotFoundError:
            pass  # deleted concurrently
        except PermissionError as error:
            archive.unreadable[name] = error.strerror or str(error)


def _save_user_data(
    home: Path, state: State, archive: Archive, exclusions: Exclusions, *, targets: StageTargets, instant_at: float
) -> None:
    data_dirs, report = data_dirs_of(home, state), exclusions.report
    for data_dir in data_dirs:
        save_data_dir(data_dir, state, archive, exclusions, report)
    select_volumes(home, state, archive, exclusions, report)
    build_records = exclude_unused_builds(home, state, archive.scratch, exclusions, report)
    archive.progress.begin("saving apps and volumes")
    archive.add_directory(Layout.RESTORED, mode=0o700)
    UserFiles(home, archive, exclusions, {data_dir.name for data_dir in data_dirs}, targets).save(instant_at)
    for name in build_records:
        archive.add_copy(name, archive.scratch / name)
    save_config(home, state, archive, report)
    save_directory(home, state, archive, exclusions)
    report_unmanaged(home, state, exclusions, report)
    report_external(home, state, exclusions, report)
