"""`hw restore` reports the access and the addresses that a restored home inherits."""

import subprocess
from pathlib import Path

from headworks.host.grant_files import write_grants
from headworks.model.access.grants import AccessGrant, AccessState, Credential
from headworks.operations.backup.archive_file import back_up
from support.cli import HW


def test_a_restored_copy_reports_its_console_tokens_and_external_addresses(tmp_path: Path) -> None:
    token = AccessGrant("grant", "kiosk", "viewer", server="a"), Credential("digest", "grant", "token", server="a")
    write_grants(tmp_path / "home", AccessState(server="a").adding(*token))
    back_up(tmp_path / "home", tmp_path / "backup.tgz", overwrite=False)
    command = [HW, "restore", str(tmp_path / "backup.tgz"), "--home", str(tmp_path / "copy")]
    messages = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    assert "console tokens (kiosk) are valid" in messages
    assert "the same external databases" in messages
