"""The time zone of this machine. A separate module, because every configuration check imports it."""

import os
from pathlib import Path

from headworks.native.clocks import registered_zone
from headworks.schedules.zones import zone_info

ZONE_FILES = "/usr/share/zoneinfo/"
LOCAL_TIME, ZONE_NAME = Path("/etc/localtime"), Path("/etc/timezone")


def local_zone() -> str:
    """The IANA name of the local time zone, as `date` uses it."""
    names = [os.environ.get("TZ", "").removeprefix(":").removeprefix(ZONE_FILES)]
    target = os.path.realpath(LOCAL_TIME)
    if "/zoneinfo/" in target:
        names.append(target.partition("/zoneinfo/")[2])
    if ZONE_NAME.is_file():
        names.append(ZONE_NAME.read_text(errors="replace").strip())
    names.append(registered_zone())
    return next((name.replace("Etc/UTC", "UTC") for name in names if _exists(name)), "UTC")


def _exists(name: str) -> bool:
    try:
        return bool(name and zone_info(name))
    except ValueError:
        return False
