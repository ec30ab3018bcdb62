"""The `console:` settings of platform.yaml, and the time zone in which browsers show times.

The page receives several years of zone transitions with its first response. Browsers could compute them, but take a
tenth of a second to load a zone.
"""

from datetime import datetime
from functools import cache
from typing import Any
from urllib.parse import unquote, urlsplit
from zoneinfo import ZoneInfo, available_timezones

import msgspec

from headworks.foundation.addresses import bracket_ipv6
from headworks.schedules import zones

BEFORE_S, AFTER_S = 3 * 366 * 86400, 366 * 86400
USUAL_PORTS = {"http": 80, "https": 443}


class Proxy(msgspec.Struct, frozen=True):
    """A reverse proxy that authenticates users and passes them in a header. See `model/specs.py` for the fields."""

    addresses: tuple[str, ...] = ()
    user_header: str = "X-Forwarded-User"
    groups_header: str = "X-Forwarded-Groups"
    operators: tuple[str, ...] = ()
    allow_users: tuple[str, ...] = ()


class Settings(msgspec.Struct, frozen=True):
    """The console's listen address, public URL and trust settings."""

    listen: str = ""
    url: str = ""
    proxy: Proxy | None = None
    frames: tuple[str, ...] = ()  # origins of pages that may show the status page in a frame
    zone: str = ""  # display time zone; if empty, users choose, and the default is the platform's
    platform_zone: str = "UTC"  # in which charts read times without an offset

    @property
    def public_host(self) -> str:
        """`HOST[:PORT]` of `url`, as browsers send it; empty without one."""
        return host_of(self.url)

    @property
    def path(self) -> str:
        """The path of `url`, without a trailing slash: `/ops/hw`."""
        return unquote(urlsplit(self.url).path).rstrip("/")


def host_of(url: str) -> str:
    """Return `HOST[:PORT]` as browsers send it: in ASCII, without the default port. Empty for an invalid URL."""
    try:
        parts = urlsplit(url)
        name, port = (parts.hostname or "").encode("idna").decode(), parts.port
    except ValueError:
        return ""
    name = bracket_ipv6(name)
    return name if port in (None, USUAL_PORTS.get(parts.scheme)) else f"{name}:{port}"


@cache
def zones_to_choose() -> tuple[str, ...]:
    """Return the selectable zones: UTC and those named after a place."""
    return ("UTC", *sorted(name for name in available_timezones() if "/" in name))


def clocks(zone: str, now: float) -> dict[str, Any]:
    """Return a zone's `periods`, each with its start, UTC offset in seconds and abbreviation, valid up to `until`."""
    first, until = int(now - BEFORE_S), int(now + AFTER_S)
    begins = [first, *(change.at for change in zones.transitions(zone, first, until))]
    return {"until": until, "periods": [(at, zones.offset_at(zone, at), _name(zone, at)) for at in begins]}


def _name(zone: str, at: int) -> str:
    """Return an abbreviation such as `CET`, or `GMT+3` for zones that have only an offset."""
    name = datetime.fromtimestamp(at, ZoneInfo(zone)).strftime("%Z")
    if name.isalpha():
        return name
    hours, minutes = int(name[1:3]), name[3:]
    return f"GMT{name[0]}{hours}{minutes and ':'}{minutes}"
