"""User accounts. Root acts as the platform's user, so that this user can access the files that root writes."""

import getpass
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from headworks.home import Layout
from headworks.native.accounts import Account, account_of, effective_gid, effective_uid


def user_of(home: Path, *, new: bool = False) -> Account | None:
    """The user that the platform runs as, or None for root or a UID without a name.

    With `new`, falls back to the owner of the home if no platform has run there yet.
    """
    for path in (home / Layout.RUNTIME, *([home] if new else [])):
        with suppress(OSError, KeyError):
            uid = path.stat().st_uid
            return account_of(uid) if uid else None
    return None


def closed_code(user: Account, files: Sequence[str] = (__file__, os.__file__)) -> str:
    """A file of Headworks or Python that the user cannot read, or an empty string."""
    with acting_as(user):
        for file in files:
            try:
                with open(file):
                    pass
            except OSError:
                return file
    return ""


def become(user: Account) -> None:
    """Switch to the user permanently. Requires root."""
    os.initgroups(user.pw_name, user.pw_gid)
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.environ.update(_variables(user))


@contextmanager
def acting_as(user: Account | None) -> Iterator[None]:
    """Temporarily switch the effective user, unless `user` is None. Requires root."""
    if user is None:
        yield
        return
    groups, group, environment = os.getgroups(), effective_gid(), dict(os.environ)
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
        os.environ.update(environment)


def _variables(user: Account) -> dict[str, str]:
    return {"HOME": user.pw_dir, "USER": user.pw_name, "LOGNAME": user.pw_name}


def login_name() -> str:
    """The caller's name, as recorded in the history."""
    try:
        return getpass.getuser()
    except KeyError, OSError:  # a UID without a passwd entry, common in containers
        return str(effective_uid())
