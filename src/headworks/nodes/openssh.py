"""Command lines and keys for one OpenSSH reverse tunnel, which forwards a single loopback port and nothing else.

Neither end reads the machine's SSH configuration or keys. `sshd` runs in inetd mode and never as root.

Used by `system/cluster/edge/tunnels.py`.
"""

import os
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from headworks.errors import Unavailable
from headworks.native.accounts import Account, account_named, account_of, effective_uid
from headworks.native.files import set_owner

PACKAGES = {"ssh": "openssh-client", "ssh-keygen": "openssh-client", "sshd": "openssh-server"}
LOOPBACK = "127.0.0.1"
PROCESS_TIMEOUT_S = 30.0
ERROR_BYTES_MAX = 400
ALGORITHMS = (  # explicit lists keep the handshake short
    "KexAlgorithms=curve25519-sha256", "HostKeyAlgorithms=ssh-ed25519", "Ciphers=aes128-gcm@openssh.com",
    "MACs=hmac-sha2-256",
)  # fmt: skip
SERVER_OPTIONS = (
    "AuthenticationMethods=publickey", "MaxSessions=0", "AllowTcpForwarding=remote", "PermitOpen=none",
    "AllowStreamLocalForwarding=no", "AllowAgentForwarding=no", "GatewayPorts=no", "PermitTunnel=no", "UsePAM=no",
    "StrictModes=no", "LogLevel=FATAL",
)  # fmt: skip
CLIENT_OPTIONS = (
    "BatchMode=yes", "IdentitiesOnly=yes", "IdentityAgent=none", "StrictHostKeyChecking=yes", "HostKeyAlias=server",
    "GlobalKnownHostsFile=/dev/null", "UpdateHostKeys=no", "CheckHostIP=no", "ExitOnForwardFailure=yes",
    "ServerAliveInterval=300", "ServerAliveCountMax=2", "LogLevel=ERROR",
)  # fmt: skip


def missing_package(program: str) -> str:
    """The Debian package to install before `ssh` or `sshd` can be used; empty if there is none."""
    return next((PACKAGES[name] for name in (program, "ssh-keygen") if not _path_of(name)), "")


def _path_of(program: str) -> str:
    return shutil.which(program, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/usr/local/sbin") or ""


def server_account() -> Account:
    """The account that runs `sshd`. It cannot be `nobody`, which nss-systemd reports as locked."""
    try:
        return account_of(effective_uid()) if effective_uid() else account_named("daemon")
    except KeyError as error:
        raise Unavailable("cannot run sshd: its account is missing from /etc/passwd") from error


class SshProcess:
    """One `ssh` or `sshd` with a single-use key. All methods may block, and raise OSError."""

    def __init__(self) -> None:
        self._directory = tempfile.TemporaryDirectory(prefix="hw-tunnel-", ignore_cleanup_errors=True)
        self._key, self._peer_key = Path(self._directory.name, "key"), Path(self._directory.name, "peer")
        self._process: subprocess.Popen[bytes] | None = None

    def generate_key(self) -> str:
        """Create the key pair, and return the public key."""
        command = [_path_of("ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", str(self._key)]
        result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        if result.returncode:
            raise OSError(f"ssh-keygen failed: {_one_line(result.stderr)}")
        return self._key.with_suffix(".pub").read_text().strip()

    def start_server(self, connection: socket.socket, client_key: str, port: int) -> None:
        """Serve one client on `connection`, and permit it to listen on this loopback port."""
        self._peer_key.write_text(f"{client_key}\n")
        account, credentials = server_account(), dict[str, Any]()
        if account.pw_uid != effective_uid():
            credentials = {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": []}
            for path, mode in ((self._key.parent, 0o710), (self._key, 0o640), (self._peer_key, 0o640)):
                set_owner(path, -1, account.pw_gid)
                path.chmod(mode)
        options = *SERVER_OPTIONS, f'AuthorizedKeysFile="{self._peer_key}"', f"PermitListen={LOOPBACK}:{port}"
        arguments = "-i", "-e", "-f", os.devnull, "-h", str(self._key)
        self._start("sshd", options, arguments, stdin=connection, stdout=connection, **credentials)

    def start_client(self, server_port: int, user: str, host_key: str, forward: str) -> None:
        """Connect to a server on the loopback interface. `forward` is the argument of `ssh -R`."""
        self._peer_key.write_text(f"server {host_key}\n")
        options = *CLIENT_OPTIONS, f'UserKnownHostsFile="{self._peer_key}"'
        login = "-F", os.devnull, "-i", str(self._key), "-l", user, "-p", str(server_port)
        arguments = *login, "-N", "-R", forward, LOOPBACK
        self._start("ssh", options, arguments, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def _start(self, program: str, options: tuple[str, ...], arguments: tuple[str, ...], **settings: Any) -> None:
        command = [_path_of(program), *(f"-o{option}" for option in (*ALGORITHMS, *options)), *arguments]
        self._process = subprocess.Popen(command, stderr=subprocess.PIPE, cwd="/", env={}, **settings)

    def delete_keys(self) -> None:
        """The files are not needed after authentication."""
        self._directory.cleanup()

    def stop(self) -> str:
        """Stop the process and return its error output. Close its connection first, which stops its children."""
        self.delete_keys()
        if self._process is None:
            return ""
        self._process.kill()
        try:
            return _one_line(self._process.communicate(timeout=PROCESS_TIMEOUT_S)[1])
        except subprocess.TimeoutExpired:
            return ""


def _one_line(output: bytes) -> str:
    return " ".join(output[-ERROR_BYTES_MAX:].decode(errors="replace").split())
