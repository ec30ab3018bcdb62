"""The route of outbound connections: an HTTP proxy, its exceptions, and CAs that add to the system's.

Clients in this process ask `proxy_for`; other programs get `variables`. Proxy variables that are already set take
precedence in both cases. `config/outbound.py` reads the setting of a home.

Read next: `http_session.py`.
"""

import hashlib
import os
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit
lazy import ssl

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.native.accounts import effective_uid, owner_uid
from headworks.native.ca_bundles import system_bundle

ALWAYS_DIRECT = ("localhost", "127.0.0.1", "127.0.0.0/8", "::1", "169.254.0.0/16")  # not every program reads ranges
CA_VARIABLES = (
    "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "PIP_CERT", "GIT_SSL_CAINFO", "NODE_EXTRA_CA_CERTS",
)  # fmt: skip
BUNDLE_PATTERN = "ca-*.pem"


class Outbound(NamedTuple):
    """The setting with its secrets resolved. The default connects directly, and trusts the system's CAs."""

    proxy: str = ""  # a URL, possibly with credentials
    no_proxy: tuple[str, ...] = ()  # domains, addresses and networks
    ca: str = ""  # certificates in PEM format
    proxy_problem: str = ""  # why the proxy cannot be used; this fails only the connections that need it

    def __repr__(self) -> str:
        """Omit the password."""
        return f"Outbound({self.proxy.rpartition('@')[2]!r})"

    @property
    def exceptions(self) -> tuple[str, ...]:
        """Everything that is reached directly."""
        return tuple(dict.fromkeys((*ALWAYS_DIRECT, *self.no_proxy)))

    def proxy_for(self, url: str) -> str:
        """The proxy for a URL; empty if it is an exception or the environment decides. Raises Unavailable."""
        parts = urlsplit(url)
        if not (self.proxy or self.proxy_problem) or _has_proxy_variable(os.environ, parts.scheme):
            return ""
        if any(_matches(parts.hostname or "", entry) for entry in (*self.exceptions, *_exceptions_in(os.environ))):
            return ""
        return self._usable_proxy()

    def variables(self, environment: Mapping[str, str], directory: Path) -> dict[str, str]:
        """The variables to add to a program's environment. CA bundles are written to `directory`.

        Raises Unavailable.
        """
        return self._proxy_variables(environment) | self._ca_variables(environment, directory)

    def _usable_proxy(self) -> str:
        if self.proxy_problem:
            hint = "a unit with `user:` cannot read the platform's secrets; set `https_proxy` in its `env`"
            raise Unavailable(f"cannot use `outbound.proxy`: {self.proxy_problem}", hint=hint if _is_guest() else "")
        return self.proxy

    def _proxy_variables(self, environment: Mapping[str, str]) -> dict[str, str]:
        schemes = [scheme for scheme in ("http", "https") if not _has_proxy_variable(environment, scheme)]
        if not (self.proxy or self.proxy_problem) or not schemes or "*" in _exceptions_in(environment):
            return {}
        variables = {f"{scheme}_proxy": self._usable_proxy() for scheme in schemes}
        variables["no_proxy"] = ",".join(dict.fromkeys((*_exceptions_in(environment), *self.exceptions)))
        return variables | {name.upper(): value for name, value in variables.items()}

    def _ca_variables(self, environment: Mapping[str, str], directory: Path) -> dict[str, str]:
        """Each variable replaces the CAs of its programs, so it gets a bundle of those and the additional ones."""
        if not self.ca:
            return {}
        default = environment.get("SSL_CERT_FILE") or system_bundle()
        sources = {name: environment.get(name) or default for name in CA_VARIABLES}
        bundles = {source: self._write_bundle(source, directory) for source in set(sources.values())}
        return {name: bundles[source] for name, source in sources.items()}

    def _write_bundle(self, source: str, directory: Path) -> str:
        try:
            trusted = Path(source).read_bytes() if source else _system_certificates()
        except OSError:
            return source  # such as a directory of certificates, which cannot be extended
        name = hashlib.sha256(os.fsencode(source) + self.ca.encode()).hexdigest()[:16]
        path, content = directory / BUNDLE_PATTERN.replace("*", name), trusted + b"\n" + self.ca.encode()
        try:
            if not path.exists() or path.read_bytes() != content:
                files.replace(path, content, durable=False, mode=0o644, shared=True)
                path.chmod(0o644)  # despite a stage's umask, because stages of other users share it
        except OSError as error:
            raise Unavailable(f"cannot write the CA bundle {path}: {error.strerror}") from None
        return str(path)


DIRECT = Outbound()


def _system_certificates() -> bytes:
    """The trusted CAs of a system that has a certificate store instead of a bundle."""
    certificates = ssl.create_default_context().get_ca_certs(binary_form=True)
    return "".join(map(ssl.DER_cert_to_PEM_cert, certificates)).encode()


def _is_guest() -> bool:
    """Whether this process is a run that reaches the platform as another user."""
    with suppress(OSError, KeyError):
        return owner_uid(os.stat(os.environ["HEADWORKS_HOME"])) != effective_uid()
    return False


def _has_proxy_variable(environment: Mapping[str, str], scheme: str) -> bool:
    """An empty variable also counts: it requests a direct connection."""
    return f"{scheme}_proxy" in environment or f"{scheme.upper()}_PROXY" in environment


def _exceptions_in(environment: Mapping[str, str]) -> list[str]:
    return environment.get("no_proxy", environment.get("NO_PROXY", "")).replace(",", " ").split()


def _matches(host: str, entry: str) -> bool:
    """A domain also covers its subdomains. Names are not resolved, so a network covers only literal addresses."""
    with suppress(ValueError):
        return ip_address(host) in ip_network(entry, strict=False)
    return entry == "*" or f".{host.rstrip('.')}".endswith(f".{entry.lower().strip('.')}")
