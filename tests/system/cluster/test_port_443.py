"""Port 443 on isolated machines: forwarding to sshd on any port, and host names with only one reachable address."""

import shutil
import subprocess
from pathlib import Path

import pytest

from support.debian_machines import Machine, debian_machine, debian_machines, install, nft, only_443, with_hw
from support.waiting import wait_for

pytestmark = pytest.mark.slow

NGINX = "nginx", "nginx-common", "libnginx-mod-stream"
SSHD = "openssh-server", "openssh-client", "openssh-sftp-server", "libwrap0", "runit-helper"
HW = "hw --home /var/lib/headworks"
EMPTY = "{version: 2, platform: plant}"
WEB = """
version: 2
platform: plant
services:
  web: {command: [python3, -m, http.server, "8080", --bind, 127.0.0.1], directory: /srv, publish: 8080}
"""
SOCKET = "mkdir /etc/systemd/system/ssh.socket.d; printf '[Socket]\\nListenStream=\\nListenStream=2200\\n' > %s"


def has_ssh(machine: Machine) -> bool:
    """Whether a real client gets as far as the log-in through port 443."""
    options = "-oBatchMode=yes -oStrictHostKeyChecking=no -oPubkeyAuthentication=no"
    return "Permission denied" in machine.run(f"ssh {options} -p 443 127.0.0.1 true || :")


def test_ssh_is_forwarded_to_sshd_and_advertised_only_if_it_responds(tmp_path: Path) -> None:
    with debian_machine(tmp_path) as machine:
        install(machine, *NGINX)
        machine.run(f"echo '{EMPTY}' > /srv/platform.yaml; {HW} up /srv -d; {HW} node invite --address 127.0.0.1")
        machine.run("rm -f /usr/sbin/sshd; ip address add 10.0.0.5/32 dev lo")
        lacking = machine.run(f"{HW} install-nginx --ssh")
        install(machine, *SSHD)
        machine.run("id sshd || useradd sshd; ssh-keygen -A; systemctl daemon-reload")
        settings = machine.root / "etc/ssh/sshd_config"
        for line in ("ListenAddress 10.0.0.5", "ListenAddress 0.0.0.0:2222", "Port=2223", "ListenAddress [::]:2224"):
            settings.write_text(f"{line}\n")
            assert "and sshd" in machine.run(f"systemctl restart ssh && {HW} install-nginx"), line
            assert has_ssh(machine), line
            machine.run("systemctl reset-failed")  # systemd allows few starts in a row

        settings.write_text("Port 2225\n")
        output = machine.run(f"systemctl stop ssh; {HW} install-nginx")
        assert "and sshd" not in output and "is not responding at 127.0.0.1:2225" in output
        machine.run("systemctl start ssh")
        wait_for(lambda: has_ssh(machine), "the sshd that was started later")

        machine.run(SOCKET % "/etc/systemd/system/ssh.socket.d/port.conf")
        machine.run("systemctl stop ssh; systemctl daemon-reload; systemctl start ssh.socket")
        assert "and sshd" in machine.run(f"{HW} install-nginx") and has_ssh(machine)

        assert "ssh" not in machine.run(f"{HW} install-nginx --no-ssh")
        assert "sshd is not installed" in lacking and "and sshd" not in lacking
        assert r"^nginx\-headworks\.service$" in machine.run("cat /etc/needrestart/conf.d/headworks.conf")


def test_failed_logins_do_not_block_ssh_for_everyone(tmp_path: Path) -> None:
    """Uses OpenSSH from conda-forge, because Debian 12's has no penalties."""
    if not (micromamba := shutil.which("micromamba")):
        pytest.skip("there is no micromamba")
    openssh, disk = tmp_path / "openssh", tmp_path / "disk"
    subprocess.run([micromamba, "create", "-yq", "-p", openssh, "-c", "conda-forge", "openssh>=9.8"], check=True)
    disk.mkdir()
    with debian_machine(disk) as machine:
        install(machine, *NGINX)
        install(machine, *SSHD)
        if not Path(f"{machine.root}{openssh}").exists():  # the host's /tmp is a separate file system
            shutil.copytree(openssh, f"{machine.root}{openssh}", symlinks=True)
        program = next(openssh.glob("*bin/sshd"))
        (machine.root / "usr/sbin/sshd").write_text(f'#!/bin/sh\nexec {program} -f /etc/ssh/sshd_config "$@"\n')
        settings = machine.root / "etc/ssh/sshd_config"
        defaults = "Port 2222\nInclude /etc/ssh/sshd_config.d/*.conf\nHostKey /etc/ssh/ssh_host_ed25519_key\n"
        settings.write_text(defaults)
        machine.run("id sshd || useradd sshd; ssh-keygen -A; mkdir -p /var/empty /etc/ssh/sshd_config.d")
        machine.run("systemctl daemon-reload; systemctl start ssh")
        machine.run(f"echo '{EMPTY}' > /srv/platform.yaml; {HW} up /srv -d; {HW} node invite --address 127.0.0.1")
        assert "for everyone" in machine.run(f"{HW} install-nginx")
        assert "PerSourcePenaltyExemptList" in machine.run(f"! {HW} doctor ssh-penalties")

        penalties = "PerSourcePenalties noauth:30s authfail:30s"  # the defaults expire between slow attempts
        settings.write_text(f"{defaults}{penalties}\nPerSourcePenaltyExemptList 192.0.2.0/24\n")
        machine.run("systemctl restart ssh")  # `install-nginx` changes nothing, so it does not reload sshd
        assert "for everyone" in machine.run(f"{HW} install-nginx --ssh"), "the administrator's list stays in effect"
        wait_for(lambda: not has_ssh(machine), "failed logins to block the address")

        settings.write_text(defaults)
        assert "which exempts" in machine.run(f"{HW} install-nginx --ssh")
        wait_for(lambda: has_ssh(machine), "sshd to reload")
        assert all(has_ssh(machine) for _ in range(30))
        machine.run(f"{HW} doctor ssh-penalties")


def test_nodes_work_together_when_their_names_have_an_ipv6_address_that_a_firewall_drops(tmp_path: Path) -> None:
    with debian_machines(tmp_path) as (first, second):
        for number, machine in enumerate((first, second), 1):
            install(with_hw(machine), *NGINX)
            only_443(machine)
            nft(machine, "insert rule inet wall in iifname eth0 meta nfproto ipv6 tcp dport 443 drop")
            nft(machine, "insert rule inet wall in meta l4proto ipv6-icmp accept")
            machine.run(f"ip address add 2001:db8::{number}/64 dev eth0 nodad")
            machine.run(f"printf '2001:db8::1 first.test\\n{first.address} first.test\\n' > /etc/hosts")
        assert second.run("getent ahosts first.test").startswith("2001:db8::1")
        (first.root / "srv/platform.yaml").write_text(WEB)
        first.run(f"{HW} up /srv -d")
        word = first.run(f"{HW} node invite -o name --listen 127.0.0.1:7443 --address first.test:443 2>/dev/null")
        first.run(f"{HW} install-nginx --no-ssh")
        second.run(f"{HW} node join {word.strip()} --listen 127.0.0.1:7443 --address :443; {HW} install-nginx --no-ssh")

        assert f"{second.address}:443" in first.run(f"{HW} node ls"), "the address with which it reaches the first"
        wait_for(lambda: "web@node1" in second.run(f"{HW} ps"), "the units of the first node")
        wait_for(lambda: second.run("curl -sf -m 5 http://127.0.0.1:8080/platform.yaml") == WEB, "the published port")
        first.run(f"echo 'topics: {{numbers: {{}}}}' >> /srv/platform.yaml; {HW} apply /srv")
        wait_for(lambda: "numbers" in second.run(f"{HW} topic ls"), "the topics of the first node")


def test_a_waiting_client_is_disconnected_when_the_node_with_the_store_loses_its_link(tmp_path: Path) -> None:
    with debian_machines(tmp_path) as (first, second):
        for machine in (first, second):
            install(with_hw(machine), *NGINX)
        (first.root / "srv/platform.yaml").write_text(WEB)
        first.run(f"{HW} up /srv -d")
        token = first.run(f"{HW} node invite -o name --listen 127.0.0.1:7443 --address {first.address}:443 2>/dev/null")
        first.run(f"{HW} install-nginx --no-ssh")
        second.run(f"{HW} node join {token.strip()} --listen 127.0.0.1:7443 --address :443")
        second.run(f"{HW} install-nginx --no-ssh")
        wait_for(lambda: second.run("curl -sf -m 5 http://127.0.0.1:8080/platform.yaml") == WEB, "the published port")
        second.run("systemd-run bash -c 'cat < /dev/tcp/127.0.0.1/8080; touch /srv/disconnected'")
        wait_for(lambda: first.run("ss -Htn state established sport = 8080"), "the connection")
        assert not (second.root / "srv/disconnected").exists()
        first.run("ip link set eth0 down")
        wait_for((second.root / "srv/disconnected").exists, "the client to be disconnected")
        assert f"{first.address}:443 is unreachable" in second.run("cat /var/lib/headworks/runtime/system/log")
