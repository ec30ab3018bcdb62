"""Chooses the polling interval of the stages that `hw init --from` writes. Pure."""

from collections import defaultdict
from collections.abc import Hashable, Sequence
from typing import NamedTuple
from urllib.parse import parse_qsl, urlencode

from headworks.connector_api.discovery import Discovery, FoundDevice
from headworks.foundation.durations import duration

INTERVALS = ("10s", "30s", "1m", "2m", "5m", "15m", "1h")
SHARE_MAX = 0.5  # of a trunk's time; the building's own controllers need it too


class Browsed(NamedTuple):
    """`device.source` is set."""

    device: FoundDevice
    trunk: Hashable = None
    poll_s: float = 0.0  # an estimate


def with_intervals(browsed: Sequence[Browsed], warnings: Sequence[str]) -> Discovery:
    """Raises `every` for the devices of a trunk that is too slow for it."""
    round_s: dict[Hashable, float] = defaultdict(float)
    for item in browsed:
        round_s[item.trunk] += item.poll_s
    devices, notes = list[FoundDevice](), list[str]()
    for device, trunk, _ in browsed:
        location, _, query = device.source.partition("?")
        options = dict(parse_qsl(query))
        needed_s = round_s[trunk] / SHARE_MAX
        source = device.source
        if duration(options.get("every", "1s")) < min(needed_s, duration(INTERVALS[-1])):
            every = next((text for text in INTERVALS if duration(text) >= needed_s), INTERVALS[-1])
            source = f"{location}?{urlencode(options | {'every': every}, safe=',:')}"
            notes.append(f"chose every={every} for {location}, where a round takes about {round_s[trunk]:.1f}s")
        devices.append(device._replace(source=source))
    return Discovery(devices, [*warnings, *dict.fromkeys(notes)])
