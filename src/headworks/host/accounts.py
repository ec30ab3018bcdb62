"""Accounts: root acts as the user of a platform, who must be able to use what root has written there."""

from __future__ import annotations

import getpass
import os
import pwd
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from headworks.home import Layout


def user_of(home: Path, *, new: bool = False) -> pwd.struct_passwd | None:
    """The user that the platform in a home runs as: None for root, and for one without a name. `new`: if none has run
    there yet, the owner of the folder.
    """
    for path in (home / Layout.RUNTIME, *([home] if new else [])):
        with suppress(OSError, KeyError):
            uid = path.stat().st_uid
            return pwd.getpwuid(uid) if uid else None
    return None


def closed_code(user: pwd.struct_passwd, files: Sequence[str] = (__file__, os.__file__)) -> str:
    """A file of this program or of Python that the user may not read; empty when there is none."""
    with acting_as(user):
        for file in files:
            try:
                with open(file):
                    pass
            except OSError:
                return file
    return ""


def become(user: pwd.struct_passwd) -> None:
    """Be this user from now on. Only root can."""
    os.initgroups(user.pw_name, user.pw_gid)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.environ.update(_variables(user))


@contextmanager
def acting_as(user: pwd.struct_passwd | None) -> Iterator[None]:
    """Use files as this user, unless it is None. Only root can."""
    if user is None:
        yield
        return
    groups, group, before = os.getgroups(), os.getegid(), dict(os.environ)
    os.initgroups(user.pw_name, user.pw_gid)
    os.setegid(user.pw_gid)
    os.seteuid(user.pw_uid)
    os.environ.update(_variables(user))
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(group)
        os.setgroups(groups)
        os.environ.clear()
        os.environ.update(before)


def _variables(user: pwd.struct_passwd) -> dict[str, str]:
    return {"HOME": user.pw_dir, "USER": user.pw_name, "LOGNAME": user.pw_name}


def login_name() -> str:
    """Who calls, as the history names them."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):  # a number without a name: usual in containers
        return str(os.geteuid())
