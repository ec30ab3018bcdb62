"""`migrate_files` on the stored homes of all releases."""

import json
import tarfile
from pathlib import Path

import pytest

from headworks.home import Layout
from headworks.host.grant_files import read_grants
from headworks.migrations import console_credentials
from headworks.migrations.home_files import migrate_files
from support.older_homes import HOMES


def contents(home: Path) -> dict[str, bytes]:
    return {path.relative_to(home).as_posix(): path.read_bytes() for path in home.rglob("*") if path.is_file()}


@pytest.mark.parametrize("commit", sorted(path.name for path in HOMES.iterdir()))
def test_a_stored_home_keeps_its_files_and_credentials(tmp_path: Path, commit: str) -> None:
    with tarfile.open(HOMES / commit / "home.tar.xz") as packed:
        packed.extractall(tmp_path, [member for member in packed if member.isreg()], filter="data")
    home = tmp_path / "home"
    before = contents(home)
    grants = json.loads(before.pop(Layout.ACCESS, b"{}"))
    entries = json.loads(before.pop(console_credentials.FILE, b"[]"))
    migrate_files(home)
    after = contents(home)
    assert before.items() <= after.items() and console_credentials.FILE not in after
    credentials = {*grants.get("credentials", ()), *(entry["digest"] for entry in entries)}
    assert read_grants(home, 0).credentials.keys() == credentials
    migrate_files(home)
    assert contents(home) == after
