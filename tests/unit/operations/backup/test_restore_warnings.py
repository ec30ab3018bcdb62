"""`hw restore` reports the access and the addresses that a restored home inherits."""

import subprocess
from pathlib import Path

import pytest

from headworks.errors import Conflict
from headworks.host.grant_files import write_grants
from headworks.migrations import console_credentials
from headworks.model.access.grants import AccessGrant, AccessState, Credential
from headworks.operations.backup.archive_file import back_up
from headworks.system.access.registry import GrantRegistry
from support.cli import HW


def test_a_restored_copy_suspends_its_console_tokens_and_reports_external_addresses(tmp_path: Path) -> None:
    old_file = tmp_path / "home" / console_credentials.FILE  # imported only after the restore
    old_file.parent.mkdir(parents=True)
    old_file.write_text('[{"digest": "d", "kind": "token", "name": "wall", "role": "viewer"}]')
    grant = AccessGrant("grant", "kiosk", "viewer", server="console:a")
    token, session = Credential("k", "grant", "token", server="a"), Credential("s", "grant", "session", server="a")
    write_grants(tmp_path / "home", AccessState(server="a").adding(grant, token, session))
    back_up(tmp_path / "home", tmp_path / "backup.tgz", overwrite=False)
    command = [HW, "restore", str(tmp_path / "backup.tgz"), "--home", str(tmp_path / "copy")]
    messages = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    assert "grants are suspended" in messages and "contains the secrets" in messages
    assert "the same external databases" in messages
    registry = GrantRegistry(tmp_path / "copy")
    assert not any(map(registry.lookup, "dks"))
    with pytest.raises(Conflict):
        registry.console_token("kiosk", "viewer")
    registry.resume()
    assert [id for id in "dks" if registry.lookup(id)] == ["d", "k"]
