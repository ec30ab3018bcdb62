"""`hw install-service`: the unit file, and boot started from it by a stand-in for systemd."""

import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from headworks.errors import NotFound
from headworks.host.systemd import SYSTEM_UNITS
from headworks.operations.machine.systemd_service import unit_name
from support.cli import HW, Site, site
from support.ports import own_folder
from support.processes import alive
from support.systemd import systemd, user_systemd
from support.waiting import wait_for

VERIFIER = shutil.which("systemd-analyze")


def unit_lines(here: Site) -> dict[str, str]:
    text = here.hw("install-service", "--print").good().out
    return dict(line.split("=", 1) for line in text.splitlines() if "=" in line)


@contextmanager
def manager(here: Site, lines: dict[str, str]) -> Iterator[tuple[subprocess.Popen[bytes], list[str]]]:
    """Run the ExecStart command and collect its notifications."""
    received: list[str] = []
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as ear:
        path = here.root / "notify"
        path.unlink(missing_ok=True)
        ear.bind(str(path))
        ear.setblocking(False)

        def listen(word: str) -> bool:
            while True:
                try:
                    received.extend(ear.recv(4096).decode().splitlines())
                except BlockingIOError:
                    return any(line.startswith(word) for line in received)

        process = subprocess.Popen(
            shlex.split(lines["ExecStart"]),
            env={"PATH": os.defpath, "NOTIFY_SOCKET": str(path)},
            stdin=subprocess.DEVNULL,
            start_new_session=True,
        )
        try:
            wait_for(lambda: listen("READY=1"), "READY=1")
            yield process, received
            listen("")
        finally:
            if process.poll() is None and not any(line == "dies" for line in received):
                process.send_signal(signal.SIGTERM)
                process.wait(120)
            listen("")


def test_the_unit_file_has_no_settings_that_children_would_inherit() -> None:
    """Compares [Service] verbatim, because sandboxing or limits would apply to every unit of the platform."""
    with site() as here:
        lines = here.hw("install-service", "--print").good().out.splitlines()
    section = lines[lines.index("[Service]") + 1 : lines.index("[Install]") - 1]
    assert [line for line in section if not line.startswith("ExecStart=")] == [
        "Type=notify",
        "NotifyAccess=main",
        "KillMode=process",
        "Delegate=yes",
        "Restart=always",
        "RestartSec=100ms",
        "RestartPreventExitStatus=0",
        "OOMPolicy=continue",
        "TasksMax=infinity",
        "TimeoutStopSec=90",
    ]


@pytest.mark.skipif(os.geteuid() != 0, reason="the service of a user cannot wait for those of the machine")
def test_units_end_before_the_databases_of_the_machine() -> None:
    with site() as here:
        after = unit_lines(here)["After"].split()
    assert {"network-online.target", "time-sync.target", "postgresql.service"} <= set(after)


def test_children_outlive_boot_and_a_requested_shutdown_is_respected() -> None:
    """Type=notify, KillMode=process, Restart=always: kill -9 of boot, then the restart that systemd would do: the
    same pids."""
    with site() as here:
        here.up()
        here.hw("down").good()
        lines = unit_lines(here)
        with manager(here, lines) as (boot, received):
            pid = here.until("sleeper", "ready")["pid"]
            os.kill(boot.pid, signal.SIGKILL)
            boot.wait()
            received.append("dies")
        assert alive(pid)
        with manager(here, lines) as (boot, received):
            assert here.until("sleeper", "ready")["pid"] == pid
            boot.send_signal(signal.SIGTERM)
            assert boot.wait(120) == 0, "RestartPreventExitStatus=0 keeps systemd from starting it again"
        assert "STOPPING=1" in received and any(line.startswith("EXTEND_TIMEOUT_USEC=") for line in received)
        assert not alive(pid)


@pytest.mark.skipif(VERIFIER is None, reason="no systemd-analyze")
def test_systemd_finds_nothing_wrong_with_the_unit_file() -> None:
    with site() as here:
        here.up()
        file = here.root / "headworks-test.service"
        file.write_text(here.hw("install-service", "--print").good().out)
        done = subprocess.run([VERIFIER, "verify", str(file)], capture_output=True, text=True, check=False)
        assert [line for line in done.stderr.splitlines() if "headworks-test.service" in line] == []


AFTER_SU = """
import os, sys
from headworks.operations.machine import systemd_service
from headworks.cli.context import CliContext
os.setgroups([])
os.setuid(int(sys.argv[1]))
os.environ.update(HOME=sys.argv[2], XDG_RUNTIME_DIR="/run/user/0")
cli = CliContext()
cli.home_given = sys.argv[2]
systemd_service._enable(cli.message, cli.home, "plant.service")
"""


def test_a_service_is_installed_after_su(tmp_path: Path) -> None:
    """`su` leaves the variable of the other user, with which systemctl finds no systemd."""
    nobody, home = 65534, own_folder("home")
    units = home / ".config/systemd/user"
    units.mkdir(parents=True)
    (units / "plant.service").write_text("[Service]\nExecStart=sleep 9\n[Install]\nWantedBy=default.target\n")
    for path in (home, *home.rglob("*")):
        os.chown(path, nobody, nobody)

    def install() -> str:
        words = [*inside, sys.executable, "-c", AFTER_SU, str(nobody), str(home)]
        return subprocess.run(words, capture_output=True, text=True, check=False).stderr

    try:
        with systemd() as inside:
            assert "sudo loginctl enable-linger nobody" in install()
            user_systemd(inside, nobody, home)
            output = install()
            assert (units / "default.target.wants/plant.service").is_symlink(), output
            start = next(line.rpartition("; ")[2] for line in output.splitlines() if "systemctl" in line)
            subprocess.run([*inside, "setpriv", f"--reuid={nobody}", "--clear-groups", "sh", "-c", start], check=True)
    finally:
        shutil.rmtree(home)


def installed_and_removed(here: Site) -> None:
    """Run `hw install-service`, then uninstall the service."""
    file = SYSTEM_UNITS / f"{unit_name(here.home.name)}.service"
    links = SYSTEM_UNITS / "multi-user.target.wants" / file.name
    here.hw("install-service").good()
    assert file.exists() and links.is_symlink()
    here.hw("install-service", "--remove").good()
    assert not file.exists() and not links.is_symlink()
    assert here.hw("install-service", "--remove").code == NotFound.exit_code


def test_killing_boot_under_systemd_keeps_unit_pids() -> None:
    """Starts a private systemd and reruns this test inside it."""
    if "IN_OWN_SYSTEMD" not in os.environ:
        with systemd() as inside:
            again = f"{__file__}::test_killing_boot_under_systemd_keeps_unit_pids"
            words = [*inside, "env", "IN_OWN_SYSTEMD=1", sys.executable, "-m", "pytest", again]
            assert subprocess.run(words, check=False).returncode == 0
        return
    with site() as here:
        here.up()
        here.hw("down").good()
        name = f"headworks-test-{os.getpid()}.service"
        file = Path("/run/systemd/system", name)
        file.write_text(here.hw("install-service", "--print").good().out)
        try:
            subprocess.run(["systemctl", "daemon-reload"], check=True)
            subprocess.run(["systemctl", "start", name], check=True)
            pid, boot = here.until("sleeper", "ready")["pid"], here.pid("boot")
            os.kill(boot, signal.SIGKILL)
            wait_for(lambda: here.pid("boot") != boot and here.hw("ps").code == 0, "the next boot")
            assert here.until("sleeper", "ready")["pid"] == pid
            here.hw("down").good()
            ended = ["systemctl", "show", "--value", "--property=ActiveState", name]
            wait_for(lambda: subprocess.check_output(ended) == b"inactive\n", "systemd to leave it down")
            installed_and_removed(here)
        finally:
            subprocess.run(["systemctl", "stop", name], check=False)
            file.unlink()
            subprocess.run(["systemctl", "daemon-reload"], check=False)


JOURNAL = """
set -e
printf '[Journal]\\nStorage=volatile\\nReadKMsg=no\\nAudit=no\\n' > /etc/systemd/journald.conf
journald=/etc/systemd/system/systemd-journald
printf '[Socket]\\nListenDatagram=/run/systemd/journal/socket\\nPassCredentials=yes\\n' > $journald.socket
printf '[Service]\\nType=notify\\nStandardOutput=null\\nExecStart=/lib/systemd/systemd-journald\\n' > $journald.service
systemctl start systemd-journald.socket systemd-journald.service
systemctl log-target journal
mkdir -p /plant /etc/systemd/system/headworks-plant.service.d
cd /plant
echo '{version: 2, platform: plant, services: {web: {command: [sleep, "86400"]}}}' > platform.yaml
"$HW" up . --wait
"$HW" down
"$HW" install-service
for line in "" "$QUIET"; do
    printf '[Service]\\n%s\\n' "$line" > /etc/systemd/system/headworks-plant.service.d/quiet.conf
    systemctl daemon-reload
    systemctl start headworks-plant
    "$HW" up --wait
    kill -9 $(systemctl show -P MainPID headworks-plant)
    until [ "$(systemctl show -P NRestarts headworks-plant)" = 1 ] && systemctl -q is-active headworks-plant; do
        sleep 0.05
    done
    systemctl stop headworks-plant
    journalctl --sync
    journalctl --cursor-file=/run/cursor -o cat -u headworks-plant
    echo ====
done
"""


@pytest.mark.slow
def test_systemd_messages_about_a_killed_boot_are_silenced_as_documented(tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs/operations/platforms.md").read_text()
    quiet = "\n".join(re.findall(r"`((?:LogLevelMax|SyslogLevel)=\w+)`", page))
    with systemd(tmp_path) as inside:
        words = [*inside, "env", "-i", "HOME=/plant", f"PATH={os.defpath}", f"HW={HW}", f"QUIET={quiet}", "sh", "-c"]
        done = subprocess.run([*words, JOURNAL], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    usual, silenced, _ = done.stdout.split("====")
    assert "code=killed" in usual and "Found left-over process" in usual and "Found left-over process" in page
    assert silenced.count("started for /plant") == 2, "both boots are heard"
    assert "left-over" not in silenced and "remains running" not in silenced
