"""Detection by `hw import --from-system`, on a fake machine with test programs and directories."""

import os
import pwd
from pathlib import Path

import pytest

from headworks.config.importers import ForeignFile, convert_files
from headworks.operations import import_sources, local_zone


def program(path: Path, text: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


@pytest.mark.parametrize(
    ("variable", "link", "name", "zone"),
    [
        (":Asia/Tokyo", "/usr/share/zoneinfo/America/Lima", "", "Asia/Tokyo"),
        ("", "/usr/share/zoneinfo/America/Lima", "Asia/Tokyo", "America/Lima"),
        (":/etc/localtime", "/no/such/file", "Asia/Tokyo\n", "Asia/Tokyo"),
        ("", "/no/such/file", "", "UTC"),
    ],
)
def test_imported_times_are_in_the_zone_of_the_machine(
    variable: str, link: str, name: str, zone: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "localtime").symlink_to(link)
    (tmp_path / "timezone").write_text(name)
    monkeypatch.setenv("TZ", variable)
    monkeypatch.setattr(local_zone, "LOCAL_TIME", tmp_path / "localtime")
    monkeypatch.setattr(local_zone, "ZONE_NAME", tmp_path / "timezone")
    assert local_zone.local_zone() == zone


def test_root_imports_each_crontab_once_and_skips_those_of_packages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After `su`, LOGNAME still has the previous user's name."""
    for name in ("spool/root", "spool/anna", "cron.d/php", "cron.d/site"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    program(tmp_path / "bin/crontab", 'echo "0 5 * * * /srv/job"')
    program(tmp_path / "bin/dpkg", '[ "${2##*/}" = php ]')
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    monkeypatch.setenv("LOGNAME", "anna")
    monkeypatch.setattr(import_sources, "SPOOLS", (str(tmp_path / "spool"),))
    monkeypatch.setattr(import_sources, "CRONTAB", tmp_path / "crontab")
    monkeypatch.setattr(import_sources, "CRON_FOLDER", tmp_path / "cron.d")
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    paths = [file.path for file in import_sources.crontabs(pytest.fail)]
    assert paths == ["crontab -l", "crontab -l -u anna", f"{tmp_path}/cron.d/site"]


def test_a_non_root_user_imports_only_their_own_jobs(monkeypatch: pytest.MonkeyPatch) -> None:
    me = pwd.getpwuid(os.getuid())
    monkeypatch.setenv("HOME", me.pw_dir)
    monkeypatch.setattr(os, "geteuid", lambda: 4711)
    jobs = f"0 5 * * * {me.pw_name} /srv/mine\n0 6 * * * games /srv/other\n"
    result = convert_files([ForeignFile("/etc/cron.d/site", jobs, installed=True)], zone="UTC")
    assert "command: [/srv/mine]" in result.text and "/srv/other" not in result.text
    assert "user:" not in result.text
    assert ("games", "jobs of other users are skipped; import as root to include them") in [
        (remark.key, remark.text) for remark in result.remarks
    ]
