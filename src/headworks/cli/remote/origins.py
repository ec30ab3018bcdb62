"""Records where a remote change came from, and detects a checkout that lacks the change that it would replace.

A checkout is up to date if it made that change itself, or if its Git history has the commit. For changes without a
commit, it must have the server's version of each file that it replaces, in the last applied commit or a later one.
"""

import hashlib
import os
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import msgspec

from headworks.cli.remote.caller import RemoteCaller
from headworks.errors import Conflict
from headworks.foundation import files
from headworks.home import Layout
from headworks.native.locks import lock_file
from headworks.operations.times import clock

CHECKOUTS_MAX = ORIGINS_MAX = 20
NAMES_SHOWN_MAX = 3
ROLLBACK_WARNING = "warning: the previous change was rolled back; check that this one does not repeat it"


class UploadOrigin(msgspec.Struct, frozen=True):
    """`checkouts` have had exactly these `files`, which map names to the results of `version_of`."""

    by: str = ""
    at: float = 0.0
    commit: str = ""
    is_dirty: bool = False
    checkouts: tuple[str, ...] = ()
    files: dict[str, str] = {}
    removed: tuple[str, ...] = ()
    adopted: frozenset[str] = frozenset()  # were on the server before they were first sent


def version_of(path: Path) -> str:
    """The kind and the Git object ID of a file; empty if it is missing."""
    if path.is_symlink():
        target = os.fsencode(os.readlink(path))
        return "link " + hashlib.sha1(b"blob %d\0%s" % (len(target), target)).hexdigest()
    if not path.is_file():
        return "other" if path.exists() else ""
    status = path.stat()
    with path.open("rb") as file:
        digest = hashlib.file_digest(file, lambda: hashlib.sha1(b"blob %d\0" % status.st_size)).hexdigest()
    return f"{'program' if status.st_mode & 0o100 else 'file'} {digest}"


def read_origins(home: Path, app: str) -> dict[str, UploadOrigin]:
    """By release digest, or for `main` by directory. Without the record, all files need evidence from Git."""
    try:
        data = (home / Layout.REMOTE_CHANGES / f"{app}.json").read_bytes()
        return msgspec.json.decode(data, type=dict[str, UploadOrigin])
    except FileNotFoundError, msgspec.DecodeError:
        return {}


def write_origin(home: Path, app: str, key: str, origin: UploadOrigin) -> None:
    """Call this within `changing`."""
    others = [item for item in read_origins(home, app).items() if item[0] != key]
    origins = dict([*others, (key, origin)][-ORIGINS_MAX:])
    files.replace(home / Layout.REMOTE_CHANGES / f"{app}.json", msgspec.json.encode(origins), durable=True)


def next_origin(last: UploadOrigin, by: str, upload: Mapping[str, Any], versions: dict[str, str]) -> UploadOrigin:
    """The record of an upload that replaces `last`."""
    git = upload["git"] or {}
    peers = [checkout for checkout in last.checkouts if checkout != upload["checkout"] and versions == last.files]
    checkouts = (*peers, str(upload["checkout"])[:64])[-CHECKOUTS_MAX:]
    uncommitted = last.removed if last.is_dirty and git.get("dirty") else ()
    removed = tuple(sorted({*last.files, *uncommitted} - versions.keys()))
    commit = str(git.get("commit", ""))[:64]
    return UploadOrigin(by, time.time(), commit, bool(git.get("dirty")), checkouts, versions, removed)


@contextmanager
def changing(home: Path, app: str, subject: str) -> Iterator[None]:
    """Exclude other remote changes of an app. Raises Conflict if one is in progress."""
    (home / Layout.REMOTE_CHANGES).mkdir(mode=0o700, exist_ok=True)
    with (home / Layout.REMOTE_CHANGES / f"{app}.lock").open("a") as lock:
        try:
            lock_file(lock, wait=False)
        except BlockingIOError:
            raise Conflict(f"cannot change {subject}: another change is in progress", hint="try again") from None
        yield


def rolled_back_conflict(subject: str, app: str) -> Conflict:
    """The error for a change that would undo somebody's rollback."""
    hint = f"revert or correct it, or repeat it with --overwrite; see `hw releases {app}`"
    return Conflict(f"cannot change {subject}: this version was rolled back", hint=hint, code="rolled_back")


def check_up_to_date(
    caller: RemoteCaller, subject: str, checkout: str, last: UploadOrigin, replaced: Mapping[str, str]
) -> None:
    """Raise Conflict for a stale checkout. `replaced` has the server's version of each file that would change."""
    if not replaced:
        return
    is_own = checkout in last.checkouts
    is_accounted_for = is_own or (last.commit and not last.is_dirty)
    blobs = {
        name: version.rpartition(" ")[2]
        for name, version in replaced.items()
        if (version or name in last.removed) and not (is_accounted_for and version == last.files.get(name, ""))
    }
    history = caller.ask("history", commit=last.commit, blobs=list(blobs.values()))
    unknown = sorted(name for name, blob in blobs.items() if blob not in history["blobs"])
    author = f"from {last.by} ({clock(last.at)})"
    if history.get("behind") or (last.commit and not is_own and not history.get("contains")):
        missing = f"commit {last.commit[:10]} {author}"
    elif unknown:
        is_recorded = replaced[unknown[0]] == last.files.get(unknown[0], "")
        names = ", ".join(unknown[:NAMES_SHOWN_MAX]) + (" and others" if len(unknown) > NAMES_SHOWN_MAX else "")
        missing = f"the change to {names} {author}" if is_recorded else f"the server's version of {names}"
    else:
        return
    advice = "fetch the history with `git fetch --unshallow`" if history["shallow"] else "merge that change"
    hint = f"{advice}, or discard the change with --overwrite"
    raise Conflict(f"cannot change {subject}: your checkout lacks {missing}", hint=hint, code="stale_checkout")
