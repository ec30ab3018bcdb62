"""Damage from an earlier power cut or an operating system upgrade is repaired, or reported by `hw doctor`."""

import json
from pathlib import Path

import pytest

from headworks.home import Layout
from headworks.host import sshd
from headworks.host.boot_process import install_boot
from headworks.host.platform_versions import Version, create
from headworks.operations.machine import nginx_service
from support.cli import site, troubles
from support.waiting import wait_for


def test_doctor_checks_empty_files() -> None:
    with site() as here:
        (here.folder / "s.json").write_text('{"type": "object"}')
        here.up("topics: {t: {schema: s.json}}")
        schema = here.home / Layout.TOPIC_SCHEMAS / "t/1.0.json"
        wait_for(schema.exists)
        here.hw("down").good()
        assert troubles(here, "empty-files") == []
        repairable = [schema, *(here.home / Layout.BOOT_CODE).rglob("*.py*")]
        repairable += [here.home / name for name in (Layout.PLATFORM_NAME, Layout.APPLIED_FILES, Layout.SYSTEM_SECRET)]
        for path in repairable:
            path.write_bytes(b"")
        assert len(troubles(here, "empty-files")) == 2
        assert "is empty" in troubles(here, "boot-copy")[0]

        assert "1.0.json is corrupt" in here.hw("up", ".", "--wait").good().err
        assert wait_for(lambda: json.loads(schema.read_text())) == {"type": "object"}
        assert [path for path in repairable if path.suffix != ".pyc" and not path.stat().st_size] == []
        assert troubles(here, "empty-files") == []


def test_emptied_boot_code_of_another_version_is_not_kept(tmp_path: Path) -> None:
    install_boot(tmp_path, ["true"], {})
    module = tmp_path / Layout.BOOT_CODE / "spawn.py"
    module.write_text("")
    install_boot(tmp_path, ["true"], {}, keep_code=True)
    assert module.read_text()


def test_doctor_checks_package_files() -> None:
    with site() as here:
        plugin = here.home / Layout.PLUGINS / "gauge"
        record = plugin / "gauge-1.dist-info/RECORD"
        record.parent.mkdir(parents=True)
        record.write_text("gauge.py,,4\npy.typed,,0\n")
        (plugin / "gauge.py").write_text("pass")
        (plugin / "py.typed").touch()
        assert troubles(here, "package-files") == []
        for path in (plugin / "gauge.py", record):
            path.write_text("")
            assert troubles(here, "package-files") == [f"{path} is empty, probably after a power cut"]


def test_doctor_checks_platform_version() -> None:
    with site() as here:
        (here.home / Layout.PLATFORM_VERSIONS).mkdir(parents=True)
        assert troubles(here, "platform-version") == []
        create(here.home, Version(2, "0.2", "version/0.2/bin/python", "good"), "")
        assert "bin/python no longer exists" in troubles(here, "platform-version")[0]


@pytest.mark.parametrize(
    ("penalties", "exempt", "problems"),
    [
        ("no", "none", 0),
        ("authfail:5", "none", 1),
        ("authfail:5", "::1,127.0.0.0/8", 0),
        ("authfail:5", "127.*", 0),
        ("authfail:5", "*,!127.0.0.1", 1),
    ],
)
def test_doctor_checks_ssh_penalties(
    monkeypatch: pytest.MonkeyPatch, penalties: str, exempt: str, problems: int
) -> None:
    """A script stands in for `sshd -G`; `cluster/test_port_443.py` uses a real server."""
    with site() as here:
        program, configuration = here.root / "sshd", here.root / "nginx.conf"
        program.write_text(f"#!/bin/sh\necho 'persourcepenalties {penalties}\npersourcepenaltyexemptlist {exempt}'")
        program.chmod(0o755)
        monkeypatch.setattr(sshd, "PROGRAM_PATH", str(here.root))
        monkeypatch.setattr(nginx_service, "CONFIGURATION", configuration)
        assert troubles(here, "ssh-penalties") == []
        configuration.write_text("listen unix:/run/ssh proxy_protocol;\n proxy_pass 127.0.0.1:22;")
        assert len(troubles(here, "ssh-penalties")) == problems
