"""The tunnel's `sshd` permits one remote forwarding for one key, and its `ssh` accepts one host key."""

import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.nodes.openssh import SshProcess, server_account
from support.ports import free_port
from support.tunnels import with_openssh
from support.waiting import wait_for


@pytest.fixture
def sshd() -> Iterator[SshProcess]:
    with with_openssh():
        process = SshProcess()
        yield process
        process.stop()


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("true", "open failed"),
        ("-W 127.0.0.1:{own}", "administratively prohibited"),
        ("-N -R 127.0.0.1:{other}:127.0.0.1:{own}", "remote port forwarding failed"),
        ("-N -R {directory}/socket:127.0.0.1:{own}", "remote port forwarding failed"),
    ],
)
def test_the_ssh_server_refuses_unpermitted_requests(
    sshd: SshProcess, tmp_path: Path, arguments: str, error: str
) -> None:
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key"], check=True)
    (tmp_path / "hosts").write_text(f"* {sshd.generate_key()}\n")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        port = listener.getsockname()[1]
        command = "ssh -F /dev/null -i key -oUserKnownHostsFile=hosts -oBatchMode=yes -oExitOnForwardFailure=yes"
        command += f" -p {port} {server_account().pw_name}@127.0.0.1 "
        command += arguments.format(own=port, other=free_port(), directory=tmp_path)
        client = subprocess.Popen(command.split(), cwd=tmp_path, stdin=subprocess.DEVNULL, stderr=subprocess.PIPE)
        with listener.accept()[0] as connection:
            sshd.start_server(connection, (tmp_path / "key.pub").read_text().strip(), free_port())
        assert error in client.communicate(timeout=60)[1].decode()


@pytest.mark.parametrize("error", ["Host key verification failed", "Permission denied"])
def test_both_keys_are_pinned(sshd: SshProcess, error: str) -> None:
    ssh, port = SshProcess(), free_port()
    host_key, client_key = sshd.generate_key(), ssh.generate_key()
    key = client_key if error.startswith("Host") else host_key  # wrong for one of the two ends
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(60)
        own = listener.getsockname()[1]
        ssh.start_client(own, server_account().pw_name, key, f"127.0.0.1:{port}:127.0.0.1:{own}")
        with listener.accept()[0] as connection:
            sshd.start_server(connection, key, port)
    wait_for(ssh._process.poll, "ssh to fail")
    assert error in ssh.stop()
