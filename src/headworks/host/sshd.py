"""Finds sshd's local addresses, and manages its penalties for clients that arrive through nginx.

The effective settings come from sshd itself, not from parsing its files. With socket activation, as on Ubuntu, the
socket unit takes precedence.

Used by `operations/machine/nginx_service.py`, as root, and by `hw doctor`.
"""

import os
import re
import shutil
import socket
import subprocess
from contextlib import suppress
from fnmatch import fnmatchcase
from ipaddress import ip_address, ip_network
from pathlib import Path

from headworks.errors import Error
from headworks.foundation import files
from headworks.foundation.addresses import is_loopback
from headworks.host.systemd import systemctl

Address = tuple[str, int]
DEFAULT_ADDRESS = ("127.0.0.1", 22)
SOCKET_UNITS = ("ssh.socket", "sshd.socket")
PROGRAM_PATH = "/usr/sbin:/usr/local/sbin"
DROP_IN = Path("/etc/ssh/sshd_config.d/zz-headworks.conf")  # sorted last, because sshd uses the first value
EXEMPT_LIST = "PerSourcePenaltyExemptList"
TIMEOUT_S = 10.0
BANNER_BYTES_MAX = 255
_ADDRESS = r"\[?([0-9a-f.:]+)\]?:(\d+)"
_WILDCARD_LOOPBACKS = {"0.0.0.0": ["127.0.0.1"], "::": ["127.0.0.1", "::1"]}  # an IPv6 socket may be dual-stack


def addresses() -> list[Address]:
    """The configured listen addresses, loopback first. Empty if sshd is not installed."""
    program = shutil.which("sshd", path=PROGRAM_PATH)
    if program is None:
        return []
    candidates = []
    for configured in (_socket_unit_addresses(), _configured_addresses(program)):
        expanded = [
            (address, int(port)) for host, port in configured for address in _WILDCARD_LOOPBACKS.get(host, [host])
        ]
        candidates += sorted(expanded, key=lambda address: (not is_loopback(address[0]), ":" in address[0]))
    return list(dict.fromkeys(candidates)) or [DEFAULT_ADDRESS]


def _socket_unit_addresses() -> list[tuple[str, str]]:
    matches = []
    for unit in SOCKET_UNITS:
        with suppress(Error):
            systemctl("is-active", "--quiet", unit)
            listen = systemctl("show", "--property=Listen", unit)
            matches += re.findall(rf"^Listen={_ADDRESS} \(Stream\)", listen, re.MULTILINE)
    return matches


def _configured_addresses(program: str) -> list[tuple[str, str]]:
    """Empty if the configuration is invalid. `sshd -T` needs a directory that exists only while the service runs."""

    def dump_settings() -> subprocess.CompletedProcess[str]:
        return subprocess.run([program, "-T"], capture_output=True, errors="replace", timeout=TIMEOUT_S, check=False)

    with suppress(OSError, subprocess.TimeoutExpired):
        result = dump_settings()
        if missing := re.search(r"Missing privilege separation directory: (/run/\w+)", result.stderr):
            os.mkdir(missing[1], 0o755)
            result = dump_settings()
        return re.findall(rf"^listenaddress {_ADDRESS}$", result.stdout.lower(), re.MULTILINE)
    return []


def is_responding(address: Address) -> bool:
    """Whether an SSH server responds. Sends its banner first, because nginx on port 443 waits for the client."""
    with suppress(OSError), socket.create_connection(address, TIMEOUT_S) as connection:
        connection.sendall(b"SSH-2.0-Headworks\r\n")
        with connection.makefile("rb") as response:
            return response.readline(BANNER_BYTES_MAX).startswith(b"SSH-")
    return False


def penalized_source(host: str) -> str:
    """The source address of local connections to `host`, if sshd blocks it after failed logins; otherwise empty.

    OpenSSH does that by default since 9.8, and all clients that nginx forwards share this address.
    """
    source = "127.0.0.1" if host.startswith("127.") else host
    settings = _effective_settings()
    if settings.get("persourcepenalties", "no") == "no":
        return ""
    return "" if is_listed(source, settings.get(EXEMPT_LIST.lower(), "none")) else source


def is_listed(address: str, patterns: str) -> bool:
    """Whether an address matches an sshd address list: CIDR ranges and wildcards, each negated by a leading `!`."""

    def matches(pattern: str) -> bool:
        try:
            return ip_address(address) in ip_network(pattern)
        except ValueError:
            return fnmatchcase(address, pattern)

    matching = [pattern for pattern in patterns.split(",") if matches(pattern.removeprefix("!"))]
    return bool(matching) and not any(pattern.startswith("!") for pattern in matching)


def exempt(source: str) -> None:
    """Exempt an address from penalties, unless the administrator maintains the list. Raises OSError or Refused."""
    has_list = _effective_settings().get(EXEMPT_LIST.lower(), "none") != "none"
    if not DROP_IN.parent.is_dir() or (has_list and not DROP_IN.exists()):
        return
    sources = "127.0.0.1,::1" if is_loopback(source) else source  # nginx may use either
    text = f"# Written by `hw install-nginx --ssh`: clients on port 443 share this address.\n{EXEMPT_LIST} {sources}\n"
    files.replace(DROP_IN, text.encode(), durable=True, mode=0o644)
    try:
        try:
            systemctl("try-reload-or-restart", "ssh.service")
        except Error:  # the unit name outside Debian
            systemctl("try-reload-or-restart", "sshd.service")
    except Error:
        files.remove_durably(DROP_IN)  # the setting is not in effect, so `hw doctor` must keep reporting it
        raise


def penalty_warning(source: str) -> tuple[str, str]:
    """The problem with a penalized source address, and its fix."""
    return (
        f"a few failed logins block ssh on port 443 for everyone, because sshd sees all clients as {source}",
        f"add {source} to {EXEMPT_LIST} in /etc/ssh/sshd_config, and reload sshd",
    )


def _effective_settings() -> dict[str, str]:
    """Settings by lowercase name. `sshd -G` needs no root; the result is empty before OpenSSH 9.3, which added it."""
    with suppress(OSError, subprocess.SubprocessError):
        if program := shutil.which("sshd", path=PROGRAM_PATH):
            result = subprocess.run(
                [program, "-G"], capture_output=True, errors="replace", timeout=TIMEOUT_S, check=True
            )
            return dict(re.findall(r"^(\S+) (.*)$", result.stdout.lower(), re.MULTILINE))
    return {}
