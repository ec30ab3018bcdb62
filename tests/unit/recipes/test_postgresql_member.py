"""The checks that a member of replicated PostgreSQL makes before it starts Patroni."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from headworks.config.recipes.recipe import SHIPPED


def test_a_restored_member_does_not_rejoin(tmp_path: Path) -> None:
    """The store may still name it as the synchronous standby, and its promotion would lose commits."""
    for name in ("patroni-password", "snapshot-state"):
        (tmp_path / name).touch()
    env = dict.fromkeys(("PGHOST", "PGTARGETSESSIONATTRS", "PGCONNECT_TIMEOUT"), "")
    env |= {"PGDATA": str(tmp_path / "pgdata"), "MEMBERS": "1 a 1 2\n2 b 3 4", "MEMBER_ID": "1"}
    command = [sys.executable, str(SHIPPED / "postgresql/member.py"), "run"]
    result = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    assert result.returncode == 78 and "a restored member may lack commits" in result.stderr
