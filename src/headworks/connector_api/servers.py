"""Server addresses and options, shared by the network connectors."""

import re
from urllib.parse import urlsplit

from headworks.connector_api.declaration import Option, Problem, interval
from headworks.foundation.client_tls import FILE_OPTIONS, ClientTls
from headworks.foundation.durations import duration
from headworks.model.stage.specs import Address

_HOST = re.compile(r"(?:[\w-]{1,63}\.)*[\w-]{0,63}|[0-9a-f.]*:[0-9a-f:.]+", re.ASCII)


def file_name(value: str) -> Problem | None:
    """Require a path."""
    return None if value else Problem("`ca`, `certificate` and `key` need a file name", "write `ca=ca.pem`")


def _check_host(value: str) -> Problem | None:
    return None if value in ("true", "false") else Problem("`check_host` must be true or false")


TLS_OPTIONS = {**dict.fromkeys(FILE_OPTIONS, file_name), "check_host": _check_host}


def server_problem(address: Address) -> Problem | None:
    """Check the host, the port and the TLS options. Messages omit the address, which may contain a password."""
    try:
        url = urlsplit(address.place)
        is_valid = url.hostname and _HOST.fullmatch(url.hostname) and url.port != 0
    except ValueError:
        is_valid = False
    if not is_valid:
        hint = f"write {address.kind}://USER:PASSWORD@HOST:PORT/…, and percent-encode special characters in a password"
        return Problem("the address has no valid host and port", hint)
    if not address.kind.endswith("s") and (options := address.options.keys() & TLS_OPTIONS):
        return Problem(f"`{min(options)}` requires TLS", f"use {address.kind}s://")
    if (tls := ClientTls.from_options(address.options)).key and not tls.certificate:
        return Problem("a client key requires `certificate`", "add `&certificate=client.pem`")
    return None


def _check_max_age(value: str) -> Problem | None:
    is_valid = interval(value) is None and 1 <= duration(value) <= 365 * 86_400
    return None if is_valid else Problem("`max_age` must be a duration from 1s to 365d", "write `max_age=10s`")


MAX_AGE = Option(_check_max_age, "For a target, skip records that are older than this at an attempt", "unlimited")
