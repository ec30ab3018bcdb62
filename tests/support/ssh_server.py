"""An SSH server on a loopback port with its own keys, for testing remote use.

It is Debian's package, unpacked but not installed. As root it needs its own user and directory, which exist only in its
mount namespace.
"""

import os
import pwd
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from support.debian_programs import unpacked
from support.ports import free_port
from support.waiting import wait_for

OWN_USER = "sshd:x:65533:65533::/run/sshd:/usr/sbin/nologin\n"
AS_ROOT = """set -e
mount --make-rprivate /
mount --bind "$1/passwd" /etc/passwd
mount -t tmpfs none /run
mkdir /run/sshd
shift
exec "$@"
"""


@contextmanager
def ssh_server() -> Iterator[list[str]]:
    """The `ssh` command that logs this user in; skips the test where no server can run."""
    server, environment = shutil.which("sshd"), dict(os.environ)
    if server is None:
        folder = unpacked("openssh-server", "libwrap0")
        server = str(folder / "usr/sbin/sshd")
        environment["LD_LIBRARY_PATH"] = ":".join(str(place) for place in folder.glob("**/*-linux-gnu"))
    with TemporaryDirectory() as home:
        for name in ("host", "user"):
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", f"{home}/{name}"], check=True)
        port, keys = free_port(), f"AuthorizedKeysFile={home}/user.pub"
        options = (
            f"HostKey={home}/host",
            keys,
            "ListenAddress=127.0.0.1",
            "UsePAM=no",
            "StrictModes=no",
            "PidFile=none",
            "Subsystem=sftp internal-sftp",
        )
        command = [server, "-f", "/dev/null", "-D", "-e", "-p", str(port), *(f"-o{option}" for option in options)]
        if os.getuid() == 0:
            Path(home, "passwd").write_text(Path("/etc/passwd").read_text() + OWN_USER)
            command = ["unshare", "-m", "sh", "-c", AS_ROOT, "sh", home, *command]
        with Path(home, "log").open("w") as log:
            process = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            wait_for(lambda: process.poll() is not None or _answers(port), "the ssh server")
            if process.poll() is not None:
                pytest.skip(f"no ssh server can run here: {Path(home, 'log').read_text()[-300:]}")
            known = ("StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "LogLevel=ERROR", "IdentitiesOnly=yes")
            place = ["-i", f"{home}/user", "-p", str(port), f"{pwd.getpwuid(os.getuid()).pw_name}@127.0.0.1"]
            yield [shutil.which("ssh") or "ssh", "-F", "/dev/null", *(f"-o{option}" for option in known), *place]
        finally:
            process.terminate()
            process.wait()


def _answers(port: int) -> bool:
    with socket.create_connection(("127.0.0.1", port), 5) as line:
        return line.recv(4) == b"SSH-"
