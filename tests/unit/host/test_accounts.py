"""Root acts as the user of a platform."""

import os
import pwd
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.host.accounts import acting_as, become, closed_code, user_of
from support.ports import own_folder

ROOT_ONLY = pytest.mark.skipif(os.geteuid() != 0, reason="only root can become another user")


@pytest.fixture
def home() -> Iterator[Path]:
    """A home that `nobody` owns and can reach."""
    home = own_folder()
    (home / "runtime").mkdir()
    for path in (home, home / "runtime"):
        os.chown(path, 65534, 65534)
    yield home
    shutil.rmtree(home)


@ROOT_ONLY
def test_files_belong_to_the_user_of_the_home(home: Path) -> None:
    nobody = user_of(home)
    before = os.getgroups(), dict(os.environ)
    assert nobody is not None
    with acting_as(nobody):
        (home / "by-user").touch()
        assert os.environ["USER"] == nobody.pw_name and os.environ["HOME"] == nobody.pw_dir
    (home / "by-root").touch()
    assert ((home / "by-user").stat().st_uid, (home / "by-root").stat().st_uid) == (65534, 0)
    assert (os.getgroups(), dict(os.environ)) == before


@ROOT_ONLY
def test_dropped_privileges_cannot_be_regained(home: Path) -> None:
    child = os.fork()
    if child == 0:
        become(pwd.getpwuid(65534))
        try:
            os.setuid(0)
        except PermissionError:
            os._exit(os.getuid() == 65534 and 0 not in os.getgroups())
        os._exit(99)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 1


@ROOT_ONLY
def test_the_user_of_a_home_is_determined(home: Path, tmp_path: Path) -> None:
    """It is the user who ran a platform there, not the creator of the directory."""
    os.chown(home / "runtime", 0, 0)
    assert user_of(home) is user_of(home, new=True) is None
    (home / "runtime").rmdir()
    assert user_of(home) is None
    assert user_of(home, new=True) == pwd.getpwuid(65534)
    assert user_of(tmp_path / "none", new=True) is None


@ROOT_ONLY
def test_a_user_who_cannot_read_the_program_is_detected(tmp_path: Path) -> None:
    closed = tmp_path / "os.py"  # as in root's directory
    closed.touch(mode=0o600)
    assert closed_code(pwd.getpwuid(65534), ["/etc/passwd", str(closed)]) == str(closed)
    assert closed_code(pwd.getpwuid(65534), ["/etc/passwd"]) == ""
