"""A platform starts after a power cut, with everything that its commands acknowledged.

Each command gets its own cut, because any later sync could save its changes by accident.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.exit_codes import Exit
from headworks.home import Layout
from support import platform_versions
from support.cli import SLEEPER, Done
from support.ports import free_port
from support.power_cuts import Machine, machine
from support.waiting import wait_for
from support.wheels import plugin_wheel

OFFLINE = {"PIP_NO_INDEX": "1"}


@pytest.fixture
def box() -> Iterator[Machine]:
    with machine() as started:
        yield started


def cut_after(box: Machine, *words: str | Path) -> Done:
    """Run a command that must succeed, and cut the power."""
    box.sync()
    result = box.hw(*map(str, words), env=OFFLINE).good()
    box.power_cycle()
    return result


def restart_after(box: Machine, *words: str | Path) -> Done:
    """As `cut_after`, and start the platform again."""
    result = cut_after(box, *words)
    box.hw("up", "--wait").good()
    return result


def contents(directory: Path) -> dict[Path, bytes]:
    return {path.relative_to(directory): path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_the_first_start_is_durable(box: Machine) -> None:
    box.up()
    secret = (box.home / Layout.SYSTEM_SECRET).read_bytes()
    for start, journal in ((2, True), (3, False)):
        box.power_cycle(journal=journal)
        box.hw("doctor", "boot-copy", "settings", "empty-files").good()  # systemd starts boot without any repair
        box.hw("up", "--wait").good()
        assert box.hw("status", "--json").good().json["platform_start"] == start
        assert box.until("sleeper", "ready")["run"].endswith(f"#{start}")
    assert (box.home / Layout.SYSTEM_SECRET).read_bytes() == secret


def test_a_power_cut_is_reported_unless_the_platform_was_down(box: Machine) -> None:
    box.up()
    box.until("sleeper", "ready")
    restart_after(box, "ps")  # after a sync, so boot's record of the run survives, as on a long-running platform
    wait_for(lambda: "platform start 2 after an unclean shutdown" in box.hw("events").out, "the report")
    box.hw("down").good()
    restart_after(box, "version")
    wait_for(lambda: "platform start 3" in box.hw("events").out, "the next start")
    assert "platform start 3 after" not in box.hw("events").good().out


@pytest.mark.slow
def test_console_tokens_are_durable(box: Machine) -> None:
    box.up()
    for name in ("revoked", "valid"):
        box.hw("access", "add", name, "--role", "operator", "--token").good()
    restart_after(box, "access", "rm", "revoked")
    tokens = box.hw("access", "ls").good().out
    assert "valid" in tokens and "revoked" not in tokens


@pytest.mark.slow
def test_schema_export_and_import_are_durable(box: Machine) -> None:
    box.up()
    (box.folder / "s.json").write_text('{"type": "integer"}')
    box.write(SLEEPER + "topics: {t: {schema: s.json}}")
    cut_after(box, "apply")
    assert "corrupt" not in box.hw("up", ".", "--wait").good().err
    box.hw("topic", "produce", "t", "1", "2", "3").good()
    restart_after(box, "topic", "export", "t", box.disk / "export")
    restart_after(box, "topic", "import", box.disk / "export", "copy")
    records = box.hw("topic", "tail", "copy", "--from", "earliest", "--json").good().json["records"]
    assert [record["value"] for record in records] == [1, 2, 3]


def test_init_and_import_are_durable(box: Machine) -> None:
    box.hw("init", "--example", "station", "plant").good()
    cut_after(box, "init", "--example", "station", box.disk / "plant")
    assert contents(box.disk / "plant") == contents(box.folder / "plant") != {}
    (box.disk / "Procfile").write_text("web: sleep 86400\n")
    cut_after(box, "import", box.disk / "Procfile", "--write")
    assert "86400" in (box.disk / "platform.yaml").read_text()


def test_backup_keep_and_restore_are_durable(box: Machine) -> None:
    box.up()
    backup, mark = box.disk / "backup.tar.gz", box.disk / "backup.tar.gz.keep"
    cut_after(box, "backup", backup)
    cut_after(box, "keep", "backup", backup)
    assert mark.exists()
    cut_after(box, "keep", "backup", backup, "--undo")
    assert not mark.exists()
    box.run("rm", "-r", box.home).good()
    cut_after(box, "restore", backup)
    assert (box.home / Layout.STORE_FILE).exists()
    box.hw("up", "--wait").good()
    box.until("sleeper", "ready")


@pytest.mark.slow
def test_archives_and_bundles_are_durable(box: Machine) -> None:
    box.up()
    name = box.hw("rotate-events", "--json").good().json["done"]
    archive = box.home / Layout.ARCHIVES / name
    before = contents(archive)
    box.power_cycle()
    assert contents(archive) == before != {}
    box.hw("up", "--wait").good()
    restart_after(box, "keep", "events", name)
    assert len(contents(archive)) == len(before) + 1
    cut_after(box, "rotate-events", "--restore", name)
    assert not archive.exists()
    cut_after(box, "bundle", box.disk / "bundle.tar.gz")
    assert box.run("tar", "tzf", box.disk / "bundle.tar.gz").good().out


@pytest.mark.slow
def test_plugins_are_durable(box: Machine) -> None:
    (box.home / Layout.RUNTIME).mkdir(parents=True)
    wheel = plugin_wheel(box.folder, "gauge", "1.0", "def level(record): yield record")
    added = cut_after(box, "plugin", "add", wheel, "--json").json
    assert box.hw("plugin", "ls", "--json").json == added
    cut_after(box, "plugin", "rm", "gauge")
    assert box.hw("plugin", "ls", "--json").json["plugins"] == []


@pytest.mark.slow
def test_the_node_identity_is_durable(box: Machine) -> None:
    box.up()
    address = f"127.0.0.1:{free_port()}"
    restart_after(box, "node", "invite", "--listen", address, "--address", address)
    wait_for(lambda: address in box.hw("node", "ls").out, "the node")


@pytest.mark.slow
def test_install_service_is_durable(box: Machine) -> None:
    """The command sees an /etc on the machine's disk, and no systemd."""
    units = box.disk / "etc/systemd/system"
    units.mkdir(parents=True)
    box.home.mkdir()
    box.run("cp", "/etc/passwd", "/etc/group", box.disk / "etc").good()
    box.sync()
    isolated = ("sh", "-ec", f'mount -t tmpfs tmpfs /run; mount --bind {box.disk}/etc /etc; exec "$@"', "sh")
    box.hw("install-service", before=isolated).good()
    box.power_cycle()
    assert "ExecStart=" in (units / "headworks-home.service").read_text()
    box.hw("install-service", "--remove", before=isolated).good()
    box.power_cycle()
    assert sorted(map(str, contents(box.disk / "etc"))) == ["group", "passwd"]


@pytest.mark.slow
def test_an_upgrade_survives_a_power_cut_and_the_loss_of_its_python(box: Machine, tmp_path: Path) -> None:
    platform_versions.present(tmp_path / "source")
    wheel = platform_versions.build(tmp_path / "source", "9.0", tmp_path)
    box.up()
    restart_after(box, "self-update", wheel, "--healthy-for", "1")
    box.hw("doctor", "package-files", "platform-version").good()
    assert box.hw("versions", "--json").json["headworks"] == "9.0"

    (box.home / Layout.PLATFORM_VERSIONS / "version/9.0/bin/python").unlink()
    box.hw("debug", "system", "restart").good()
    wait_for(lambda: "9.0 was rolled back" in box.hw("status").out, "the fault")
    assert box.hw("status").code == Exit.UNMET
    releases = box.hw("releases", "headworks", "--json").json["releases"]
    assert [release["state"] for release in releases] == ["current", "rolled back"]

    box.hw("self-update", str(wheel), "--healthy-for", "1", env=OFFLINE).good()
    box.hw("doctor", "platform-version").good()
    box.hw("status").good()
