"""Validates addresses such as `127.0.0.1:8080` and `http://web:8080/healthz`. Pure.

Only the syntax is checked, because a name that does not resolve today may resolve tomorrow.
"""

import re
from ipaddress import ip_address

from headworks.foundation.regexes import regex

_HOST = r"\[[^\s\[\]]*\]|[^\s/?#:@\[\]]+"
_SHAPES = {
    "tcp": re.compile(rf"(?:tcp://)?(?:({_HOST}):)?(\d+)", re.ASCII),
    "http": re.compile(rf"https?://({_HOST})(?::(\d+))?(?:[/?#]\S*)?", re.ASCII),
}
_EXAMPLES = {"tcp": "8080 or 127.0.0.1:8080", "http": "http://127.0.0.1:8080/healthz"}
_NAME = regex(r"(?!-)[\w-]{1,63}(?<!-)(?:\.(?!-)[\w-]{1,63}(?<!-))*\.?")
_NUMBERS = regex(r"[\d.]+", re.ASCII)
HOST_CHARS_MAX = 253


def address_problem(kind: str, text: str) -> str:
    """A hint for correcting the address of a `tcp` or `http` probe; empty if it is valid."""
    match = _SHAPES[kind].fullmatch(text)
    if match is None:
        return f"use the form {_EXAMPLES[kind]}"
    host, port = match.groups()
    if port is not None and not is_port(port):
        return "use a port from 1 to 65535"
    if host is not None and not is_host(host):
        return f"`{host}` is not a host name or IP address; use the form {_EXAMPLES[kind]}"
    return ""


def is_port(text: str) -> bool:
    """Whether these digits are a valid port number."""
    return len(text) <= 5 and 0 < int(text) < 65536


def is_host(text: str) -> bool:
    """Whether this is a host name, an IPv4 address or a bracketed IPv6 address."""
    if text.startswith("[") or _NUMBERS.fullmatch(text):
        try:
            return ip_address(text.strip("[]")).version == (6 if text.startswith("[") else 4)
        except ValueError:
            return False
    return len(text) <= HOST_CHARS_MAX and _NAME.fullmatch(text) is not None
