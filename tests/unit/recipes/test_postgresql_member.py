"""The checks that a member of replicated PostgreSQL makes before it starts Patroni, and our patches to Patroni."""

import subprocess
import sys
from pathlib import Path

from headworks.config.recipes.recipe import SHIPPED


def member(data: Path, command: str) -> subprocess.CompletedProcess[str]:
    env = dict.fromkeys(("PGHOST", "PGTARGETSESSIONATTRS", "PGCONNECT_TIMEOUT"), "")
    env |= {"PGDATA": str(data / "pgdata"), "MEMBERS": "1 a 1 2\n2 b 3 4", "MEMBER_ID": "1"}
    argv = [sys.executable, str(SHIPPED / "postgresql/member.py"), command]
    return subprocess.run(argv, env=env, capture_output=True, text=True, check=False)


def test_a_restored_member_does_not_rejoin(tmp_path: Path) -> None:
    """The store may still name it as the synchronous standby, and its promotion would lose commits."""
    for name in ("patroni-password", "snapshot-state"):
        (tmp_path / name).touch()
    result = member(tmp_path, "run")
    assert result.returncode == 78 and "a restored member may lack commits" in result.stderr


def test_a_member_that_never_copied_the_data_cannot_recover_the_service(tmp_path: Path) -> None:
    """It would start an empty database in place of the lost one."""
    result = member(tmp_path, "recover")
    assert result.returncode == 78 and "no copy of the data" in result.stderr


def test_the_patches_fit_the_installed_patroni() -> None:
    """Patroni ignores a patch whose target was renamed, and failover would only become slower."""
    check = """
import inspect
from patroni.config import Config
from patroni.postgresql import Postgresql
assert callable(Config._validate_and_adjust_timeouts)
assert callable(Postgresql._wait_for_connection_close)
assert "on_shutdown" in inspect.signature(Postgresql.stop).parameters
"""
    subprocess.run([sys.executable, "-c", check], check=True)  # not in process: importing Patroni changes the umask
