"""Selects the virtual hosts that the edge can serve.

nginx rejects a whole configuration for one occupied port or bad certificate. Checking them first confines the failure
to the service that causes it. Everything here blocks: call it in a thread.
"""

from __future__ import annotations

import errno
import hashlib
import socket
import ssl
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from headworks import files
from headworks.config.certificates import CERTIFICATE_BYTES_MAX, parse_certificate
from headworks.home import Layout
from headworks.host.port_owners import LISTENING
from headworks.host.process_sockets import open_sockets
from headworks.model.proxy import ServiceProxy
from headworks.system.proxy.configuration import VirtualHost
from headworks.system.proxy.tier import ProxyTier

Claim = tuple[str, ServiceProxy]  # a unit and an address that it asks for


class HostSelection(NamedTuple):
    """`warnings` holds unusable renewals by unit; those hosts keep their previous certificate."""

    hosts: list[VirtualHost]
    errors: dict[Claim, str]
    warnings: dict[str, str]


def bind_error(host: str, port: int) -> OSError | None:
    """The error that a server would get on this address."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host, port))
    except OSError as error:
        return error
    return None


class EdgeSites:
    """Checks claims against each other and against the machine."""

    def __init__(self, home: Path, edge: ProxyTier) -> None:
        self._home, self._edge = home, edge
        self._usable = set[int]()  # the ports of the last selection

    def select(self, claims: Sequence[Claim]) -> HostSelection:
        """Of conflicting claims, the first usable one wins."""
        selection = HostSelection([], {}, {})
        for unit, proxy in claims:
            if rival := next((host.unit for host in selection.hosts if host.proxy.conflicts_with(proxy)), ""):
                if rival != unit:
                    selection.errors[unit, proxy] = f"{rival} already uses port {proxy.port}"
                continue
            certificate, problem = self._certificate(proxy.name) if proxy.tls else ("", "")
            if error := self._port_problem(proxy) or ("" if certificate else problem):
                selection.errors[unit, proxy] = error
                continue
            selection.hosts.append(VirtualHost(unit, proxy, certificate))
            if problem:
                selection.warnings[unit] = f"{problem}; the previous certificate remains in use"
        self._usable = {host.proxy.port for host in selection.hosts}
        return selection

    def _port_problem(self, proxy: ServiceProxy) -> str:
        error = bind_error(proxy.host, proxy.port)
        if error is None or (error.errno == errno.EADDRINUSE and self._is_own(proxy.port)):
            return ""
        hint = " (lower the sysctl net.ipv4.ip_unprivileged_port_start)" if error.errno == errno.EACCES else ""
        return f"cannot listen on {proxy.address}: {error.strerror}{hint}"

    def _is_own(self, port: int) -> bool:
        if self._edge.process.run and port in self._usable and not self._edge.control.failure:
            return True  # nginx binds before it writes its PID
        pid = self._edge.control.pid()
        return pid is not None and any(listener.tcp.port == port for listener in open_sockets([pid], LISTENING))

    def _certificate(self, name: str) -> tuple[str, str]:
        """Return the name of the last valid copy of a certificate, and the problem with its source, if any."""
        source, directory = self._home / Layout.SECRETS / f"{name}.pem", self._edge.directory
        copies, candidate = sorted(directory.glob(f"{name}_*.pem")), directory / "candidate"
        try:
            with source.open("rb") as file:
                content = file.read(CERTIFICATE_BYTES_MAX)
            copy = directory / f"{name}_{hashlib.blake2b(content, digest_size=8).hexdigest()}.pem"
            if copy not in copies:
                files.replace(candidate, content, durable=False)
                ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(candidate, password="")
                parsed = parse_certificate(content)
                if copies and parsed is not None and (problem := parsed.problem(name, time.time())):
                    return copies[0].name, f"cannot use the certificate {source}: it {problem}"
                files.replace(copy, content, durable=True)
        except OSError as error:
            expected = "expected the chain and its unencrypted key in PEM format"
            reason = expected if isinstance(error, ssl.SSLError) else error.strerror
            return copies[0].name if copies else "", f"cannot use the certificate {source}: {reason}"
        for outdated in {candidate, *copies} - {copy}:
            files.remove(outdated)
        return copy.name, ""
