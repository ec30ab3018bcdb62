"""Builds the settings of the web console from `console:`."""

import ipaddress
import re
from urllib.parse import urlsplit

from headworks.config.building.addresses import is_host, is_port
from headworks.config.building.declared import Declared
from headworks.config.building.policies import zone_exists, zone_hint
from headworks.config.schema.console import Console, Proxy
from headworks.foundation.addresses import is_loopback
from headworks.model.specs import ConsoleSpec, ProxySpec

ORIGIN = re.compile(r"https?://(\*\.)?[\w.-]+(:\d{1,5})?|https?://\[[0-9a-fA-F:.]+\](:\d{1,5})?", re.ASCII)
HEADER = re.compile(r"[\w.-]+", re.ASCII)


def build_console(declared: Declared, settings: Console | None) -> ConsoleSpec | None:
    """Build and validate the spec of the console process."""
    if settings is None:
        return None
    if settings.listen:
        _check_listen(declared, settings)
    if settings.url:
        _check_url(declared, settings.url)
    for number, origin in enumerate(settings.frames):
        _check_origin(declared, number, origin)
    if settings.zone and not zone_exists(settings.zone):
        hint = zone_hint(settings.zone)
        declared.refuse(("console", "zone"), f"unknown time zone `{settings.zone}`", hint)
    proxy, frames = _proxy(declared, settings.proxy), tuple(settings.frames)
    return ConsoleSpec(settings.listen, settings.url, proxy, frames, settings.zone)


def _check_origin(declared: Declared, number: int, origin: str) -> None:
    if not ORIGIN.fullmatch(origin):
        hint = "use a scheme and host without a path, such as https://wiki.example.com"
        declared.refuse(("console", "frames", number), f"invalid origin `{origin}`", hint)


def _check_listen(declared: Declared, settings: Console) -> None:
    host, _, port = settings.listen.rpartition(":")
    path = ("console", "listen") if settings != Console(listen=settings.listen) else ("console",)
    if not host or not (port.isdecimal() and is_port(port)) or not (is_host(host) or _ip(host.strip("[]"))):
        declared.refuse(path, f"invalid address `{settings.listen}`", "write HOST:PORT, such as 127.0.0.1:8470")
    elif not is_loopback(host.strip("[]")) and not settings.insecure:
        hint = "use `https:` or a reverse proxy with TLS; or add `insecure: true` if you trust the network"
        declared.refuse(path, "logins would cross the network unencrypted", hint)


def _check_url(declared: Declared, url: str) -> None:
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and not parts.query and not parts.fragment
        is_valid = is_valid and parts.port != 0 and "@" not in parts.netloc and bool(parts.netloc.encode("idna"))
    except ValueError:
        is_valid = False
    if not is_valid:
        hint = "use an absolute URL, such as https://ops.example.com/plant-7/"
        declared.refuse(("console", "url"), f"invalid URL `{url}`", hint)


def _proxy(declared: Declared, settings: Proxy | None) -> ProxySpec | None:
    if settings is None:
        return None
    for number, address in enumerate(settings.addresses):
        if _ip(address) is None:
            hint = "use the address that the proxy connects from, such as 127.0.0.1"
            declared.refuse(("console", "proxy", "addresses", number), f"`{address}` is not an IP address", hint)
    for key, header in (("user_header", settings.user_header), ("groups_header", settings.groups_header)):
        if header and not HEADER.fullmatch(header):
            hint = "write only the header name, such as X-Forwarded-User"
            declared.refuse(("console", "proxy", key), f"invalid header name `{header}`", hint)
    for number, name in enumerate(settings.operators):
        if "," in name and "=" not in name:  # `cn=alice,ou=ops` is a single name
            hint = f"write a list: [{name}]"
            declared.warn(("console", "proxy", "operators", number), f"`{name}` is treated as a single name", hint)
    return ProxySpec(
        tuple(settings.addresses),
        settings.user_header,
        settings.groups_header,
        tuple(settings.operators),
        tuple(settings.allow_users),
    )


def _ip(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
