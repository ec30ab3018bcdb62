"""The journals of unfinished procedures, as the system process sees them. `operations/procedures.py` writes them."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from headworks.errors import Conflict, Corrupt
from headworks.home import Layout
from headworks.model.health.conditions import Condition, Kind
from headworks.native.locks import lock_file, open_lock

JOURNAL = "journal.json"
UPDATE, UPDATE_APP = "cluster-update", "headworks-update"
LOCK_WAIT_S, LOCK_POLL_S = 1.0, 0.05  # outlasts a probe by `is_running`


class Record(msgspec.Struct, kw_only=True):
    """The content of a journal. Each procedure adds its own fields."""

    phase: str = ""  # the current step
    title: str = ""  # such as "the upgrade of db"
    resume: str = ""  # the commands
    abort: str = ""


class UpdateTarget(msgspec.Struct, frozen=True):
    """The last update of all nodes. `source` is a version, or the relative path of a kept wheel."""

    source: str
    healthy_for_s: float


def journal_file(home: Path, procedure: str) -> Path:
    """The journal of a procedure. Other files of the procedure are kept beside it."""
    return home / Layout.PROCEDURES / procedure / JOURNAL


def target_file(home: Path) -> Path:
    """The file with the `UpdateTarget`."""
    return journal_file(home, UPDATE).with_name("target.json")


def read_record[Stored](path: Path, shape: type[Stored]) -> Stored | None:
    """Returns None if the file does not exist. Raises Corrupt."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=shape)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise Corrupt(f"cannot read {path}: {error}", hint="check `hw status`, then delete the file") from None


@contextmanager
def exclusive(directory: Path, subject: str) -> Iterator[None]:
    """Lock the directory of a journal. Raises Conflict."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    lock, deadline = open_lock(directory), time.monotonic() + LOCK_WAIT_S
    try:
        while not _acquire(lock, shared=False):
            if time.monotonic() > deadline:
                raise Conflict(f"another {subject} is in progress", hint="wait for it to finish; see `hw status`")
            time.sleep(LOCK_POLL_S)
        yield
    finally:
        os.close(lock)


def is_running(journal: Path) -> bool:
    """Whether a process holds the lock of this journal."""
    lock = open_lock(journal.parent)
    try:
        return not _acquire(lock, shared=True)
    finally:
        os.close(lock)


def _acquire(lock: int, *, shared: bool) -> bool:
    try:
        lock_file(lock, shared=shared, wait=False)
    except BlockingIOError:
        return False
    return True


def unfinished(id: str, journal: Path, record: Record) -> Condition:
    """The condition of a procedure. It raises no alert while the procedure is running."""
    if is_running(journal):
        text = f"{record.title} is in progress ({record.phase})"
        return Condition(id, text, command="hw status", kind=Kind.DEPLOYMENT, pending=True)
    text = f"{record.title} is unfinished ({record.phase}); resume it with `{record.resume}`"
    return Condition(id, text, f"or give up with `{record.abort}`", record.resume, kind=Kind.DEPLOYMENT, final=True)


def procedure_conditions(home: Path) -> Iterator[Condition]:
    """The unfinished procedures, except for service upgrades, which `service_data.py` reports with their unit."""
    for journal in sorted((home / Layout.PROCEDURES).glob(f"*/{JOURNAL}")):
        if (record := read_record(journal, Record)) is not None:
            yield unfinished(f"procedure:{journal.parent.name}", journal, record)
