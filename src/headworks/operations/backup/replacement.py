"""Makes room for a restore in a home that exists, such as that of a server which `boot.sh` has set up."""

import os
import time
from pathlib import Path

from headworks.client.boot import pid_of
from headworks.errors import Conflict
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.data_directories import LOST_AND_FOUND
from headworks.native.accounts import effective_uid
from headworks.operations.backup.extraction import move_atomically
from headworks.operations.backup.restoring import KEPT_IN_PLACE

Owner = tuple[int, int]


def set_aside(home: Path) -> Path | None:
    """Move the content of a stopped home into a new directory beside it, and return that. The home may be a mount."""
    names = [name for name in os.listdir(home) if name != LOST_AND_FOUND or not os.path.ismount(home)]
    names = [name for name in names if name not in KEPT_IN_PLACE]
    if not names:
        return None
    if pid_of(home, "boot") is not None:
        raise Conflict(f"cannot replace {home}: its platform is still running", hint="stop it with `hw down`")
    aside = home.with_name(f".{home.name}.replaced-{time.strftime('%Y%m%dT%H%M%S')}")  # hidden: it is not a platform
    aside.mkdir(mode=0o700)
    for name in sorted(names, key=lambda name: name != Layout.RUNTIME):  # without its state, the rest cannot start
        if os.path.ismount(home):
            move_atomically(home / name, aside / name)
        else:
            (home / name).rename(aside / name)
    files.sync_file_system(aside)
    return aside


def intended_owner(home: Path) -> Owner | None:
    """The user for whom root has prepared this home, if any."""
    if effective_uid() or not home.is_dir() or not (status := home.stat()).st_uid:
        return None
    return status.st_uid, status.st_gid


def change_owner(tree: Path, old_uid: int, owner: Owner) -> None:
    """Give one user's files to another. Symlinks are not followed."""
    below = (os.path.join(parent, name) for parent, *lists in os.walk(tree) for names in lists for name in names)
    for path in (str(tree), *below) if os.path.lexists(tree) else ():
        if os.lstat(path).st_uid == old_uid:
            os.lchown(path, *owner)
