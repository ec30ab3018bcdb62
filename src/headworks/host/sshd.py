"""sshd: where programs of this machine reach it.

Its files are not read: sshd says itself what they mean. Where systemd listens for it, as on Ubuntu, the socket unit
counts.

Who calls this: `cli/commands/install_nginx.py`, as root.
"""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
from contextlib import suppress

from headworks.errors import Error
from headworks.host.systemd import systemctl
from headworks.sockets import is_loopback

Address = tuple[str, int]
USUAL = ("127.0.0.1", 22)
SOCKET_UNITS = ("ssh.socket", "sshd.socket")
ANSWER_S = 10.0
BANNER_BYTES_MAX = 255
_PLACE = r"\[?([0-9a-f.:]+)\]?:(\d+)"
_FOR_ALL = {"0.0.0.0": ["127.0.0.1"], "::": ["127.0.0.1", "::1"]}  # a socket for IPv6 may take IPv4, too


def addresses() -> list[Address]:
    """Where it should listen, those of the loopback first; none when it is not installed."""
    program = shutil.which("sshd", path="/usr/sbin:/usr/local/sbin")
    if program is None:
        return []
    found = []
    for places in (_of_socket_units(), _of_settings(program)):
        here = [(one, int(port)) for host, port in places for one in _FOR_ALL.get(host, [host])]
        found += sorted(here, key=lambda one: (not is_loopback(one[0]), ":" in one[0]))
    return list(dict.fromkeys(found)) or [USUAL]


def _of_socket_units() -> list[tuple[str, str]]:
    found = []
    for unit in SOCKET_UNITS:
        with suppress(Error):
            systemctl("is-active", "--quiet", unit)
            listen = systemctl("show", "--property=Listen", unit)
            found += re.findall(rf"^Listen={_PLACE} \(Stream\)", listen, re.MULTILINE)
    return found


def _of_settings(program: str) -> list[tuple[str, str]]:
    """Nothing when they have a mistake. It also wants a folder that is there only while its service runs."""

    def ask() -> subprocess.CompletedProcess[str]:
        return subprocess.run([program, "-T"], capture_output=True, errors="replace", timeout=ANSWER_S, check=False)

    with suppress(OSError, subprocess.TimeoutExpired):
        done = ask()
        if missing := re.search(r"Missing privilege separation directory: (/run/\w+)", done.stderr):
            os.mkdir(missing[1], 0o755)
            done = ask()
        return re.findall(rf"^listenaddress {_PLACE}$", done.stdout, re.MULTILINE)
    return []


def answers(address: Address) -> bool:
    """Whether an ssh server is there. We speak first: nginx on port 443 waits for that."""
    with suppress(OSError), socket.create_connection(address, ANSWER_S) as connection:
        connection.sendall(b"SSH-2.0-Headworks\r\n")
        with connection.makefile("rb") as answer:
            return answer.readline(BANNER_BYTES_MAX).startswith(b"SSH-")
    return False
