"""The Debian package starts a service, updates it under load, and leaves the data when it is removed."""

import shutil
from pathlib import Path

import pytest

from support.debian_machines import Machine, plain_machine
from support.release_artifacts import Build, check_load, pids, released_kit, upload, write_app, write_load

pytestmark = pytest.mark.timeout(1800)
RELEASED = "d0bffccb"  # 0.3.0, which has no package
SYSTEM_COMMAND = "pgrep -af '[-]m headworks.system '"


@pytest.fixture
def released(cache: Path) -> Path:
    return released_kit(RELEASED, cache)


def test_a_released_server_moves_to_the_package_and_between_builds(
    released: Path, current: Build, newer: Build, tmp_path: Path
) -> None:
    with plain_machine(tmp_path) as machine:
        shutil.copytree(released, machine.root / "opt/kit")
        write_load(machine.root / "srv/load")
        machine.run("/opt/kit/boot.sh /srv/load --address 127.0.0.1")
        check_load(machine.run, f"boot.sh of {RELEASED}")
        write_app(machine.root / "srv/shop", "/usr/bin/python3")
        machine.run("hw deploy /srv/shop && hw run shop/write")
        before = pids(machine.run)
        for build in (current, newer, current):
            print(machine.run(f"dpkg -i {upload(machine, build.package)}"))
            assert f"/versions/{build.version}+" in machine.run(SYSTEM_COMMAND)
            assert machine.run("hw --version").split()[-1] == build.version
            check_load(machine.run, build.package.name)
            assert pids(machine.run) == before
            machine.run("hw run shop/write")
        machine.run("hw restart counter copy")
        check_load(machine.run, "restarted units")
        assert machine.run("hw exec counter -- python -c 'import sys; print(sys.prefix)'") == "/opt/headworks/env\n"
        machine.run("systemctl stop headworks; rm -r /usr/bin/python3* /opt/headworks/env; systemctl start headworks")
        check_load(machine.run, "without the system's Python")


def test_the_package_is_installed_removed_and_reinstalled(current: Build, newer: Build, bare: Machine) -> None:
    install_current = f"apt-get install -y --allow-downgrades {upload(bare, current.package)}"
    bare.run(f"{install_current} && systemctl is-active headworks && systemctl is-enabled headworks")
    print(bare.run("du -sm /opt/headworks"))
    write_load(bare.root / "etc/headworks")
    bare.run("sed -i 's/platform: headworks/platform: plant/' /etc/headworks/platform.yaml")
    bare.run("hw up /etc/headworks --wait")
    check_load(bare.run, "installed")
    first_record = "hw topic tail numbers --from earliest -n 1 -o jsonl"
    before = bare.run(first_record)
    bare.run(f"systemctl stop headworks && dpkg -i {upload(bare, newer.package)} && ! systemctl is-active headworks")
    bare.run("systemctl start headworks")
    check_load(bare.run, "upgraded while stopped")
    assert newer.version in bare.run(SYSTEM_COMMAND)
    bare.run("dpkg --purge headworks")
    assert not bare.run("pgrep -au headworks; find /opt /usr/local/bin /etc/systemd -name 'headworks*' -o -name hw")
    bare.run(install_current)
    check_load(bare.run, "purged and installed again")
    assert bare.run(first_record) == before
