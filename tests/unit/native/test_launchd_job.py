"""The launchd job of a platform on macOS."""

import os
import plistlib

import pytest

from headworks.native.posix import services
from headworks.native.service_definition import ServiceDefinition


@pytest.mark.parametrize(("uid", "directory", "user"), [(0, "daemons", "plant"), (501, "Library/LaunchAgents", None)])
def test_root_installs_a_daemon_and_other_users_an_agent(tmp_path, monkeypatch, uid, directory, user):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(services, "DAEMONS", tmp_path / "daemons")
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    argv = ["/usr/bin/python3", "/Users/plant/R&D <Süd>"]
    services.install(ServiceDefinition("job", argv, "plant", tmp_path / "log", tmp_path / "pid"), "")
    job = plistlib.loads((tmp_path / directory / "job.plist").read_bytes())
    assert (job["ProgramArguments"], job.get("UserName"), job["KeepAlive"]) == (argv, user, {"SuccessfulExit": False})
    assert services.is_installed("job")
    services.remove("job")
    assert not services.is_installed("job")


def test_the_platforms_user_finds_a_daemon_but_needs_sudo_to_start_it(tmp_path, monkeypatch):
    monkeypatch.setattr(services, "DAEMONS", tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: 501)
    assert not services.start_command("job")
    (tmp_path / "job.plist").touch()
    assert services.is_installed("job")
    assert services.start_command("job") == f"sudo launchctl bootstrap system {tmp_path}/job.plist"
