"""`hw restore` reports the access and the addresses that a restored home inherits."""

import subprocess
from pathlib import Path

from headworks.host.grant_files import write_grants
from headworks.migrations import console_credentials
from headworks.model.access.grants import AccessGrant, AccessState, Credential
from headworks.operations.backup.archive_file import back_up
from support.cli import HW


def test_a_restored_copy_reports_its_console_tokens_and_external_addresses(tmp_path: Path) -> None:
    old_file = tmp_path / "home" / console_credentials.FILE  # a restore reports these before they are imported
    old_file.parent.mkdir(parents=True)
    old_file.write_text('[{"digest": "d", "kind": "token", "name": "wall", "role": "viewer"}]')
    grant = AccessGrant("grant", "kiosk", "viewer", server="console:a")
    write_grants(
        tmp_path / "home", AccessState(server="a").adding(grant, Credential("k", "grant", "token", server="a"))
    )
    back_up(tmp_path / "home", tmp_path / "backup.tgz", overwrite=False)
    command = [HW, "restore", str(tmp_path / "backup.tgz"), "--home", str(tmp_path / "copy")]
    messages = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    assert "console tokens (kiosk, wall) are valid" in messages
    assert "the same external databases" in messages
