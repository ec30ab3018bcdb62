"""The TLS defaults of `postgresql://` addresses. libpq's own would send a password to any server that asks for it."""

import os
from urllib.parse import quote, unquote

from headworks.foundation.plaintext import OPT_OUT, crosses_network, hosts_of, split_opt_out
from headworks.native import IS_WINDOWS
from headworks.native.ca_bundles import system_bundle

VERIFIED = "verify-full"
TLS_HINT = f"name the server's CA with `&sslrootcert=FILE`; or append `&{OPT_OUT}` if you trust the network"


def with_verification(url: str) -> str:
    """Verify a server on another machine, unless the address or the environment decides otherwise."""
    url, is_insecure = split_opt_out(url)
    if not is_insecure and not has_tls_mode(url) and "PGSSLMODE" not in os.environ and crosses_network(servers_of(url)):
        url = _with_option(url, "sslmode", VERIFIED)
    return with_system_cas(url)


def with_system_cas(url: str) -> str:
    """Trust the system's CAs if libpq must verify the server, but has no CA file of its own."""
    options = _options(url)
    directory = os.path.expandvars(r"%APPDATA%\postgresql") if IS_WINDOWS else os.path.expanduser("~/.postgresql")
    has_own = "sslrootcert" in options or "PGSSLROOTCERT" in os.environ or os.path.exists(f"{directory}/root.crt")
    if has_own or "service" in options or options.get("sslmode") != VERIFIED:
        return url
    # With `system`, the OpenSSL in psycopg's wheel would search the directories of the machine that built it.
    return _with_option(url, "sslrootcert", os.environ.get("SSL_CERT_FILE") or system_bundle() or "system")


def has_tls_mode(url: str) -> bool:
    """Whether the address sets `sslmode`, or leaves its settings to a service file."""
    return not _options(url).keys().isdisjoint({"sslmode", "service"})


def servers_of(url: str) -> list[str]:
    """The hosts that libpq may connect to."""
    options = _options(url)
    if listed := options.get("hostaddr") or os.environ.get("PGHOSTADDR") or options.get("host"):
        return listed.split(",")
    hosts = hosts_of(url)
    return hosts if any(hosts) else os.environ.get("PGHOST", "").split(",")


def _options(url: str) -> dict[str, str]:
    pairs = (option.partition("=") for option in url.partition("?")[2].split("&"))
    return {name: unquote(value) for name, _, value in pairs}


def _with_option(url: str, name: str, value: str) -> str:
    return f"{url}{'&' if '?' in url else '?'}{name}={quote(value, safe='/')}"
