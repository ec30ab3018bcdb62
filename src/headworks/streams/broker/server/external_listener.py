"""The listener for remote clients, which exists only if `broker:` in platform.yaml configures it.

A new certificate or key applies to new connections within seconds. Changing the address closes existing connections.
Failures are reported by `problems` and retried. TLS is handled by `tls_proxy.py`, which is imported lazily.
"""

import socket
import sys
import time
from collections.abc import Callable
from math import inf
from pathlib import Path

from headworks.errors import Error, Unavailable
from headworks.streams.access import AccessFile, ExternalAddress
from headworks.streams.address import bind
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.broker.server.peer_user import Peer
from headworks.streams.broker.usage import Limit
from headworks.streams.log.open_files import own_shares
lazy from headworks.streams.broker.server.tls_proxy import TlsProxy
lazy from headworks.streams.certificate import server_context, valid_until

WARNED_S = 14 * 24 * 3600  # warn this long before a certificate expires
DAY_S = 24 * 3600
DESCRIPTORS = 4  # per connection: the client socket, a socket pair and a spare
HINT = "choose another address with `broker: {listen: HOST:PORT}` in platform.yaml"
Adopt = Callable[[socket.socket, Peer], None]


class ExternalListener:
    """Manages the TLS proxy from the broker's thread. `adopt` receives each new client."""

    def __init__(self, access: AccessFile, loop: EventLoop, adopt: Adopt) -> None:
        self._access, self._loop, self._adopt = access, loop, adopt
        self._proxy: TlsProxy | None = None
        self._settings: ExternalAddress | None = None
        self._files: list[tuple[int, int]] = []  # inode and mtime of the loaded certificate and key
        self._ends_at = inf  # certificate expiry
        self._fault = ""  # why clients would reject the certificate
        self._problem = ""

    def refresh(self) -> None:
        """Apply changes to the settings, certificate and key."""
        before, settings = self._settings, self._access.now.listener
        if settings is None or (before and (before.host, before.port) != (settings.host, settings.port)):
            self.close()
        self._settings, self._problem = settings, ""
        if settings is not None:
            try:
                self._follow(settings)
            except Error as error:
                self._problem = error.message

    def _follow(self, settings: ExternalAddress) -> None:
        try:
            status = [Path(path).stat() for path in (settings.certificate, settings.key)]
        except OSError as error:
            raise Unavailable(f"cannot read {error.filename}: {(error.strerror or 'unknown error').lower()}") from error
        files = [(stat.st_ino, stat.st_mtime_ns) for stat in status]
        if self._proxy is not None and files == self._files:
            return
        context = server_context(settings.certificate, settings.key)
        if self._proxy is None:
            listener = bind(settings.host, settings.port, HINT)
            self._proxy = TlsProxy(listener, context, self._deliver, own_shares().connections // DESCRIPTORS)
            print(f"listening on {settings.host}:{settings.port} with TLS", file=sys.stderr, flush=True)
        self._proxy.context = context
        self._files, self._ends_at, self._fault = files, inf, ""
        try:
            self._ends_at = valid_until(settings.certificate, settings.key)
        except Error as error:  # some clients may still accept it
            self._fault = error.message

    def _deliver(self, client: socket.socket, host: str, address: tuple[str, int]) -> None:
        """Runs in the proxy's thread."""
        settings = self._settings
        advertised = settings.address if settings is not None and settings.address is not None else address
        self._loop.call(lambda: self._adopt(client, Peer(host, None, advertised, secure=True)))

    def limits(self) -> list[Limit]:
        """The number of TLS connections, and their limit."""
        proxy = self._proxy
        return [] if proxy is None else [Limit("tls_connections", proxy.connections, proxy.connections_max)]

    def problems(self) -> list[str]:
        """Problems that block clients now or soon will."""
        problems = [*self._access.now.problems, *filter(None, [self._problem, self._fault])]
        if self._proxy is not None and self._settings is not None:
            left_s = self._ends_at - time.time()
            if left_s < WARNED_S:
                when = f"expires in {int(left_s / DAY_S)} days" if left_s > 0 else "has expired"
                problems.append(
                    f"the certificate {self._settings.certificate} {when}; clients reject expired certificates"
                )
            if self._proxy.is_full:
                problems.append(
                    f"new clients have to wait: the limit of {self._proxy.connections_max} connections is reached"
                )
        return problems

    def close(self, wait_s: float = 0.0) -> None:
        """Close the listener and its connections. Those that the broker has closed still receive pending data."""
        if self._proxy is not None:
            self._proxy.close(wait_s)
            self._proxy = None
