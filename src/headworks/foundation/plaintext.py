"""The rule for credentials in transit: they cross a network only encrypted, unless the address has `insecure=true`.

Pure. Addresses may still have their `${…}` references, so the rule can be applied before any secret is read: every
secret in an address counts as a credential, and a host that is not known yet counts as remote. Callers decide whether a
protocol is encrypted, and how it could be. The option is removed from the address, so no client needs to know it.

Read next: `config/building/credentials.py`, which applies the rule to a configuration.
"""

import re
from collections.abc import Collection
from urllib.parse import unquote

from headworks.errors import Refused
from headworks.foundation.addresses import is_loopback

OPT_OUT = "insecure=true"
_UNKNOWN = "\0"
_REFERENCE = re.compile(r"\$\{[^}]*\}")
_SECRET = re.compile(r"\$\{(?:secret|file):")
_AUTHORITY = re.compile(r"://(?:(?P<login>[^/?#]*)@)?(?P<servers>[^/?#]*)")
_HOST = re.compile(r"\[([^\]]*)\]|[^:]*")
_HTTP = re.compile(r"(?:\w+:)?https?://|\$\{")


def admit_plaintext(address: str, remedy: str, *, has_login: bool = False, hosts: Collection[str] | None = None) -> str:
    """Return an address of an unencrypted protocol without its opt-out. Raises Refused if it exposes credentials.

    `remedy` explains how to encrypt. `has_login`: there are credentials that `has_credentials` does not see.
    """
    address, is_insecure = split_opt_out(address)
    if not is_insecure and (has_login or has_credentials(address)):
        mark = _options_mark(address)
        option = f"{'&' if mark in address else mark}{OPT_OUT}"
        require_local(hosts_of(address) if hosts is None else hosts, remedy, f"append `{option}`")
    return address


def require_local(hosts: Collection[str], remedy: str, opt_out: str) -> None:
    """Raise Refused unless unencrypted credentials for these hosts stay on this machine."""
    if crosses_network(hosts):
        hint = f"{remedy}; or {opt_out} if you trust the network"
        raise Refused("credentials would cross the network unencrypted", hint=hint)


def crosses_network(hosts: Collection[str]) -> bool:
    """Whether any host is neither loopback nor a Unix socket. An empty one is a client's local default."""
    return not all(not host or host.startswith(("/", "@")) or is_loopback(host.lower()) for host in hosts)


def has_credentials(address: str) -> bool:
    """Whether an address has a password or refers to a secret."""
    authority = _AUTHORITY.search(_REFERENCE.sub(_UNKNOWN, address))
    return bool(_SECRET.search(address)) or (authority is not None and ":" in (authority["login"] or ""))


def hosts_of(address: str) -> list[str]:
    """The hosts of `SCHEME://LOGIN@HOST:PORT,HOST:PORT/…`."""
    authority = _AUTHORITY.search(_REFERENCE.sub(_UNKNOWN, address))
    if authority is None:
        return [_UNKNOWN]
    matches = filter(None, map(_HOST.match, authority["servers"].split(",")))
    return [unquote(match[1] or match[0]) for match in matches]


def split_opt_out(address: str) -> tuple[str, bool]:
    """The address without the opt-out, and whether it had one."""
    location, mark, query = address.partition(_options_mark(address))
    options = query.split("&")
    if OPT_OUT not in options:
        return address, False
    remaining = "&".join(option for option in options if option != OPT_OUT)
    return f"{location}{mark}{remaining}" if remaining else location, True


def _options_mark(address: str) -> str:
    """The query of an HTTP URL belongs to its server, so options follow `#`, as after a secret that holds a URL."""
    return "#" if _HTTP.match(address) else "?"
