"""Moves a configuration out of a directory that the platform's user cannot write to, such as /etc/headworks.

That directory must stay root's, because root runs nginx with a file in it. Data cannot be copied while units write it.
"""

import os
import re
import shlex
import shutil
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from headworks.cli.remote.live_data import stage_paths
from headworks.config.reading.applied_from import AppliedFrom
from headworks.errors import Refused
from headworks.host.accounts import login_name
from headworks.model.specs import UnitSpec

COPIED_BYTES_MAX = 64 << 20
_PLACEHOLDER = re.compile(rb"(version: [12]\n)?platform: headworks\n(shared_topics: \[\]\n)?")


def is_writable(path: Path) -> bool:
    """Whether this user can write to the path, or create it."""
    return os.access(next(parent for parent in (path, *path.parents) if os.path.exists(parent)), os.W_OK)


def is_placeholder(applied: AppliedFrom) -> bool:
    """Whether the configuration is still the empty one of `boot.sh`."""
    with suppress(OSError):
        return len(applied.layers) == 1 and bool(_PLACEHOLDER.fullmatch(Path(applied.layers[0]).read_bytes()))
    return False


def movable_files(old: Path, new: Path, units: Iterable[UnitSpec]) -> list[str]:
    """The readable files of `old`. Raises Refused if the move could separate units from their data."""
    for unit in units:
        for name in stage_paths(unit) if Path(unit.directory).is_relative_to(old) else ():
            if not os.path.isabs(name) and os.path.exists(path := Path(unit.directory, name)):
                raise _manual_move(old, new, f"{path} holds data of {unit.name}")
    names = []
    size_bytes = 0
    for parent, directories, file_names in os.walk(old):
        directories[:] = [name for name in directories if name not in (".git", "__pycache__")]
        for path in (Path(parent, name) for name in (*directories, *file_names)):
            if not path.is_symlink() and is_writable(path):
                raise _manual_move(old, new, f"units may have data in {path}")
            if path.is_symlink() or (path.is_file() and os.access(path, os.R_OK)):
                names.append(str(path.relative_to(old)))
                size_bytes += path.lstat().st_size
        if size_bytes > COPIED_BYTES_MAX:
            raise _manual_move(old, new, f"it exceeds {COPIED_BYTES_MAX >> 20} MiB")
    return names


def copy_file(old: Path, name: str, tree: Path) -> None:
    """Add a file of the old directory to a working copy. A symlink out of the directory keeps its target."""
    source, copy = old / name, tree / name
    copy.parent.mkdir(parents=True, exist_ok=True)
    if source.is_symlink():
        target = Path(os.path.normpath(source.parent / source.readlink()))
        copy.symlink_to(source.readlink() if target.is_relative_to(old) else target)
    else:
        shutil.copy(source, copy)


def _manual_move(old: Path, new: Path, reason: str) -> Refused:
    source, target, home = (shlex.quote(str(path)) for path in (old, new, new.parent))
    hint = (
        "make any paths that lead out of the directory absolute, then run this as root on the server:\n"
        f"hw --home {home} down && cp -aT {source} {target} && chown -R {login_name()}: {target} && "
        f"hw --home {home} up {target} --move --wait"
    )
    return Refused(f"cannot move {old} remotely: {reason}", hint=hint)
