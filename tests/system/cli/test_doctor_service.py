"""A platform stays under its systemd service after `hw down` and `hw up`, and after a library update."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.debian_machines import Machine, debian_machine, install
from support.systemd import user_systemd
from support.waiting import wait_for

PLANT = '{version: 2, platform: plant, services: {web: {command: [sleep, "86400"], ready: spawned}}}'
HOME = "/srv/ann/.headworks/plant"
HW = f"hw --home {HOME}"
ANN = "runuser -u ann --"
UID = 4711
NEEDRESTART = (
    "needrestart", "libintl-perl", "libproc-processtable-perl", "libsort-naturally-perl", "libterm-readkey-perl",
    "libmodule-find-perl",
)  # fmt: skip
EXCEPTIONS = "etc/needrestart/conf.d/headworks.conf"
NEW_LIBC = "libc=$(echo /usr/lib/*-linux-gnu/libc.so.6); cp $libc $libc.new; mv $libc.new $libc"


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    """It has the user ann, and a configuration in /srv."""
    with debian_machine(tmp_path) as booted:
        booted.run(f"useradd -m -d /srv/ann --non-unique --uid {UID} ann; echo '{PLANT}' > /srv/platform.yaml")
        yield booted


def main_pid(machine: Machine, unit: str = "headworks-plant", systemctl: str = "systemctl") -> str:
    return machine.run(f"{systemctl} show -P MainPID {unit}").strip()


def boot_pid(machine: Machine) -> str:
    return machine.run(f"cat {HOME}/runtime/boot/pid").split()[0]


def test_doctor_checks_under_service(machine: Machine) -> None:
    machine.run(f"{ANN} mkdir -p {HOME}")
    assert "sudo loginctl enable-linger ann" in machine.run(f"{HW} install-service"), "else logind removes her IPC"
    output = machine.run(f"{HW} up /srv -d")
    assert main_pid(machine) == boot_pid(machine) and "outside" not in output
    assert machine.run(f"find {HOME} ! -user ann") == ""

    output = machine.run(f"{HW} down; {ANN} {HW} up -d")  # she may not start a service of the machine
    assert main_pid(machine) == "0" and "is running outside headworks-plant.service" in output
    (finding,) = json.loads(machine.run(f"{HW} doctor under-service --json", code=1))["checks"][0]["troubles"]
    commands = finding["fix"].partition(" (")[0]
    assert commands in output
    machine.run(commands.replace("sudo ", ""))
    assert main_pid(machine) == boot_pid(machine)
    machine.run(f"{HW} doctor under-service")


@pytest.mark.slow
def test_up_returns_to_the_service_and_works_without_it(machine: Machine) -> None:
    machine.run(f"{ANN} {HW} up /srv -d && {HW} install-service")
    assert "is running outside" in machine.run(f"{HW} up -d")
    for before in (f"{HW} down", f"kill -9 $(cut -d' ' -f1 {HOME}/runtime/boot/pid)"):
        assert "outside" not in machine.run(f"{before}; {HW} up /srv --wait")
        assert main_pid(machine) == boot_pid(machine)

    machine.run(f"{HW} down")
    assert "outside" not in machine.run("hw --home /opt/plant up /srv -d"), "another home of the same name"
    assert main_pid(machine) == "0"

    machine.run("sed -i 's|^ExecStart=[^ ]*|ExecStart=/bin/false|' /etc/systemd/system/headworks-plant.service")
    assert "is running outside" in machine.run(f"systemctl daemon-reload; {HW} up --wait")
    assert machine.run("systemctl is-active headworks-plant || :").strip() in ("inactive", "failed")


@pytest.mark.slow
def test_the_service_of_a_user_is_started_only_if_it_outlives_the_log_out(machine: Machine) -> None:
    user_systemd(machine.inside, UID, Path("/srv/ann"))
    systemctl = f"{ANN} env XDG_RUNTIME_DIR=/run/user/{UID} systemctl --user"
    machine.run(f"{ANN} mkdir -p {HOME}; {ANN} {HW} install-service")
    assert "sudo loginctl enable-linger ann; hw" in machine.run(f"{ANN} {HW} up /srv -d")
    assert main_pid(machine, systemctl=systemctl) == "0"
    machine.run("mkdir -p /var/lib/systemd/linger; touch /var/lib/systemd/linger/ann")  # as loginctl does
    for who in (ANN, ""):
        assert "outside" not in machine.run(f"{who} {HW} down; {who} {HW} up -d")
        assert main_pid(machine, systemctl=systemctl) == boot_pid(machine)
    assert not (machine.root / EXCEPTIONS).exists()


@pytest.mark.slow
def test_needrestart_restarts_other_services_and_only_lists_headworks(machine: Machine) -> None:
    ours, other = ("headworks-plant", "headworks-a.b"), "headworks-plant2"
    machine.run(f"{ANN} mkdir -p {HOME}; mkdir /opt/a.b; {HW} install-service && hw --home /opt/a.b install-service")
    (machine.root / f"etc/systemd/system/{other}.service").write_text("[Service]\nExecStart=sleep 86400\n")
    machine.run(f"{HW} install-service && systemctl start {other} {' '.join(ours)}")
    install(machine, *NEEDRESTART)
    before = {unit: main_pid(machine, unit) for unit in (*ours, other)}
    output = machine.run(f"{NEW_LIBC}; needrestart -l -r a")
    wait_for(lambda: main_pid(machine, other) != before[other], "the restart of the other service")
    assert [unit for unit in ours if main_pid(machine, unit) != before[unit]] == [], output
    assert set(re.findall(r"restart (headworks(?!-units-)\S+)\.service", output.partition("deferred")[2])) == set(ours)

    machine.run(f"{HW} install-service --remove")
    assert "plant" not in (machine.root / EXCEPTIONS).read_text()
    machine.run("hw --home /opt/a.b install-service --remove")
    assert not (machine.root / EXCEPTIONS).exists()
