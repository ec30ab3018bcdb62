"""Gives new files the mode and owner of an existing one."""

import os
import sys
from pathlib import Path

from headworks.native.accounts import effective_uid
from headworks.native.files import O_NOFOLLOW, set_mode, set_owner


def copy_permissions(model: os.stat_result, tree: Path) -> None:
    """Copy a file's mode to a whole tree and, as root, its owner. Raises OSError.

    Root may be working in another user's directory, so no symbolic link is followed.
    """
    if sys.platform == "win32":  # files inherit the directory's ACL
        return
    file_mode = model.st_mode & 0o777
    directory_mode = 0o700 | file_mode | (file_mode & 0o444) >> 2  # each read bit implies the execute bit
    for _, _, names, directory in os.fwalk(tree, topdown=False):
        for name in names:
            fd = os.open(name, os.O_RDONLY | O_NOFOLLOW, dir_fd=directory)
            try:
                _set(fd, file_mode, model)
            finally:
                os.close(fd)
        _set(directory, directory_mode, model)


def _set(fd: int, mode: int, model: os.stat_result) -> None:
    status = os.fstat(fd)
    if status.st_mode & 0o777 != mode:
        set_mode(fd, mode)
    if effective_uid() == 0 and (status.st_uid, status.st_gid) != (model.st_uid, model.st_gid):
        set_owner(fd, model.st_uid, model.st_gid)
