"""Settings of the console, as `console:` in platform.yaml gives them, and the time zone in which browsers show times.

The page gets the clock changes of some years with its first answer. Browsers could find them out, but need a tenth of a
second until they know a zone.
"""

from __future__ import annotations

import os
from datetime import datetime
from functools import cache
from typing import Any
from urllib.parse import unquote, urlsplit
from zoneinfo import ZoneInfo, available_timezones

import msgspec

from headworks.addresses import bracketed
from headworks.schedules import zones

BEFORE_S, AFTER_S = 3 * 366 * 86400, 366 * 86400
USUAL_PORTS = {"http": 80, "https": 443}


class Proxy(msgspec.Struct, frozen=True):
    """A reverse proxy that logs in the users, and names them in a header. The fields: `model/specs.py`."""

    addresses: tuple[str, ...] = ()
    user_header: str = "X-Forwarded-User"
    groups_header: str = "X-Forwarded-Groups"
    operators: tuple[str, ...] = ()


class Settings(msgspec.Struct, frozen=True):
    """Where it listens, where browsers reach it, and whom it trusts."""

    listen: str = ""
    url: str = ""
    proxy: Proxy | None = None
    frames: tuple[str, ...] = ()  # origins of pages that may show the status page in a frame
    zone: str = ""  # in which users see times; empty: each chooses one, at first that of the machine

    @property
    def public_host(self) -> str:
        """`HOST[:PORT]` of `url`, as browsers send it; empty without one."""
        return host_of(self.url)

    @property
    def path(self) -> str:
        """The path of `url`, without a slash at its end: `/ops/hw`."""
        return unquote(urlsplit(self.url).path).rstrip("/")


def host_of(url: str) -> str:
    """`HOST[:PORT]` as browsers write it: in ASCII, and without the usual port of the scheme. Empty for no address."""
    try:
        parts = urlsplit(url)
        name, port = (parts.hostname or "").encode("idna").decode(), parts.port
    except ValueError:
        return ""
    name = bracketed(name)
    return name if port in (None, USUAL_PORTS.get(parts.scheme)) else f"{name}:{port}"


def zone_of_machine() -> str:
    """The time zone in which `hw` shows times on this machine, by its IANA name."""
    name = os.environ.get("TZ", "").lstrip(":") or os.path.realpath("/etc/localtime").partition("/zoneinfo/")[2]
    return name if name in _all_zones() else "UTC"


@cache
def _all_zones() -> frozenset[str]:
    return frozenset(available_timezones())


@cache
def zones_to_choose() -> tuple[str, ...]:
    """The zones that a user can choose: those that are named after a place, and UTC."""
    return ("UTC", *sorted(name for name in _all_zones() if "/" in name))


def clocks(zone: str, now: float) -> dict[str, Any]:
    """`periods`: from when on clocks are ahead of UTC by how many seconds, and the name of the zone then. All are known
    up to `until`.
    """
    first, until = int(now - BEFORE_S), int(now + AFTER_S)
    begins = [first, *(change.at for change in zones.transitions(zone, first, until))]
    return {"until": until, "periods": [(at, zones.offset_at(zone, at), _name(zone, at)) for at in begins]}


def _name(zone: str, at: int) -> str:
    """`CET`; `GMT+3` for zones that have only a number."""
    name = datetime.fromtimestamp(at, ZoneInfo(zone)).strftime("%Z")
    if name.isalpha():
        return name
    hours, minutes = int(name[1:3]), name[3:]
    return f"GMT{name[0]}{hours}{minutes and ':'}{minutes}"
