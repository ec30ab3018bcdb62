"""The origin of this process's changes, as far as the platform cannot see it: the `sudo` user and the Git commit.

It is sent in a header. `system/api/events/recording.py` adds it to the history.
"""

import json
import os
from contextlib import suppress
from typing import Any
from urllib.parse import quote
lazy import subprocess

USER_VARIABLE = "HEADWORKS_USER"  # the person for whom a program runs `hw`
REVISION_VARIABLE = "HEADWORKS_REVISION"  # `git_revision` as JSON, for files that were copied out of their repository
FILES_MAX = 20
HEADER_CHARS_MAX = 6000
GIT_TIMEOUT_S = 5.0
_source: dict[str, Any] = {}


def git_revision(directory: str | os.PathLike[str]) -> dict[str, Any] | None:
    """The commit and the uncommitted files of a directory, or None if Git does not track it."""
    directory = os.path.realpath(directory)
    if not _is_in_repository(directory) or not _git(directory, "ls-files", "."):
        return None
    commit = _git(directory, "rev-parse", "--verify", "HEAD")
    status = _git(directory, "status", "--porcelain", "-z", "--no-renames", "--untracked-files=normal", ".")
    if commit is None or status is None:
        return None
    files = [entry[3:] for entry in status.split("\0") if entry]
    return {"commit": commit.strip(), "dirty": bool(files), "files": files[:FILES_MAX]}


def _is_in_repository(directory: str) -> bool:
    parent = os.path.dirname(directory)
    return os.path.exists(os.path.join(directory, ".git")) or (parent != directory and _is_in_repository(parent))


def _git(directory: str, *arguments: str) -> str | None:
    command = ["git", "--no-optional-locks", "-c", "core.fsmonitor=false", "-C", directory, *arguments]
    try:
        output = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=GIT_TIMEOUT_S, check=True
        ).stdout
    except OSError, subprocess.SubprocessError:
        return None
    return output.decode(errors="replace")


def note_revision(directory: str | os.PathLike[str]) -> None:
    """Attribute the following changes to the Git commit of this directory."""
    _source.clear()
    if REVISION_VARIABLE not in os.environ:
        _source.update(git_revision(directory) or {})
        return
    with suppress(ValueError, TypeError):
        _source.update(json.loads(os.environ[REVISION_VARIABLE]))


def note_commit(commit: str) -> None:
    """Attribute the following changes to a pushed commit."""
    _source.clear()
    _source["commit"] = commit


def origin() -> dict[str, Any]:
    """The fields of `model.changes.Origin` that have a value."""
    user = os.environ.get(USER_VARIABLE) or os.environ.get("SUDO_USER", "")
    fields = {"user": user[:100], "run": os.environ.get("HEADWORKS_RUN"), "git": dict(_source)}
    return {name: value for name, value in fields.items() if value}


def origin_header() -> str:
    """The header for a request that changes something. File names are omitted if they do not fit."""
    fields = origin()
    if len(quote(json.dumps(fields))) > HEADER_CHARS_MAX:
        fields["git"] = {"commit": str(_source.get("commit", ""))[:64], "dirty": bool(_source.get("dirty"))}
    return quote(json.dumps(fields)) if fields else ""
