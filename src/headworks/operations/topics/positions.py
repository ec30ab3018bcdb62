"""Parses the position in a topic that a user gives as a keyword, an offset or a time."""

import time

from headworks.errors import Refused
from headworks.operations.platform_zone import PlatformZone
from headworks.streams.client.interface import END, START

EARLIEST, LATEST = "earliest", "latest"


def parse_position(text: str, zone: PlatformZone) -> tuple[int, int | None]:
    """Parse `earliest`, `latest`, `17`, `10m` or `14:05` into a time in ms (or `START` or `END`) and an offset."""
    if text in (EARLIEST, LATEST):
        return (START if text == EARLIEST else END), None
    if text.isdecimal():
        return 0, int(text)
    try:
        return round(zone.instant(text, time.time()) * 1000), None
    except Refused as error:
        raise Refused(
            f"cannot parse {text!r} as a topic position",
            hint="use `earliest`, `latest`, an offset, or a time such as `10m`, `14:05` or `2026-05-01 08:00`",
        ) from error
