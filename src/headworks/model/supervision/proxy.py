"""Types for services with `proxy:`, whose runs listen on private ports behind nginx (`system/proxy/`)."""

from typing import Annotated

import msgspec

from headworks.foundation.addresses import join_host_port
from headworks.model.restarts import IN_PLACE

PORT_VARIABLE = "$PORT"  # replaced in the commands and checks of a run
PRIVATE_PORTS = range(61000, 65536)  # above the ephemeral ports of Linux
BODY_BYTES_MAX = 100 * 1024 * 1024
ACCOUNT_SECRET = "acme-account.key"
CONSOLE_RELAY, CONSOLE_RELAY_COMMAND = "console-https", ("python", "-m", "headworks.console.relay")
LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"
NO_SERVER_ERROR = 0  # as `Probe.status`: accept any status below 500


class Acme(msgspec.Struct, frozen=True):
    """The certificate authority for `tls: auto`."""

    directory: str
    email: str = ""
    ca: str = ""  # a PEM file that verifies the directory's server; empty: the public roots
    profile: str = ""
    # external account binding; the HMAC key is a reference to a secret
    eab_key_id: str = ""
    eab_hmac_key: str = ""

    @property
    def source(self) -> str:
        """One line that is stored with each certificate. A change makes the certificate obsolete."""
        return " ".join(f"{self.directory} {self.profile}".split())


class ServiceProxy(msgspec.Struct, frozen=True, omit_defaults=True):
    """The public addresses of a service."""

    host: str
    port: int
    # Always stored, so that digests stay the same: `omit_defaults` does not omit a factory's result.
    name: str = msgspec.field(default_factory=lambda: "")  # virtual host; empty: any
    tls: bool = msgspec.field(default_factory=lambda: False)
    drain_s: float = msgspec.field(default_factory=lambda: 30.0)
    body_bytes_max: int = msgspec.field(default_factory=lambda: BODY_BYTES_MAX)
    aliases: tuple[str, ...] = ()  # further names
    path: str = ""  # a prefix without a trailing slash
    # `listen` is omitted: also on IPv6, and behind the front nginx of a cluster node
    default_listen: bool = False
    # requests for unknown names get status 404
    strict: bool = False
    # redirects to HTTPS, and serves ACME challenges
    redirect_port: int = 0
    acme: Acme | None = None
    rate_limit: int = 0
    log: bool = True
    # if set, runs never overlap, and requests wait this long for the next run
    hold_s: Annotated[float, IN_PLACE] = 0.0

    @property
    def names(self) -> tuple[str, ...]:
        """All host names."""
        return (self.name, *self.aliases)

    @property
    def local_host(self) -> str:
        """The address at which this machine reaches the listener."""
        return {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(self.host, self.host)

    @property
    def origins(self) -> list[str]:
        """`SCHEME://HOST[:PORT]` for each name. Without a name, a wildcard address is shown as loopback."""
        scheme, default_port = ("https", ":443") if self.tls else ("http", ":80")
        return [
            f"{scheme}://{join_host_port(name or self.local_host, self.port)}".removesuffix(default_port)
            for name in self.names
        ]

    @property
    def url(self) -> str:
        """The main URL for clients."""
        return self.origins[0] + self.path


def certificate_secret(name: str) -> str:
    """The secret that holds the certificate chain and key of a host name."""
    return f"{name.replace('*', 'wildcard')}.pem"


class RunRoute(msgspec.Struct, frozen=True):
    """The progress of a run through the proxy (`core/supervision/routing.py`)."""

    proxy: ServiceProxy
    port: int = 0  # private; the run is spawned once it has one
    checked: bool = False  # it has passed its readiness check
    drained: bool = False  # nginx has no requests left for it


class PortAssigned(msgspec.Struct, frozen=True):
    """A free port was chosen for a run."""

    run: str
    port: int


class RunRouted(msgspec.Struct, frozen=True):
    """nginx sends requests to a run, or cannot because of `error`."""

    run: str
    error: str = ""


class RunDrained(msgspec.Struct, frozen=True):
    """A stopping run has finished its requests, or has run out of time for them."""

    run: str
    timed_out: bool = False
