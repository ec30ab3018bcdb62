"""Parsers for scalar values: sizes, rates, signals, umasks and CPU lists. Pure.

Each takes the source text and returns a value, or raises ValueError with a message that states the allowed form. A
number without a unit is rejected on purpose: in other tools, `timeout: 5` may mean milliseconds, seconds or minutes.

Durations are in `headworks/foundation/durations.py`. Read next: `config/schema/platform.py`, whose fields use these
parsers.
"""

import math
import re

from headworks.foundation.durations import duration
from headworks.model.limits import CPUS_MAX
from headworks.native import signals

_BYTES = {
    "B": 1,
    "kB": 1000, "KB": 1000, "MB": 1000**2, "GB": 1000**3, "TB": 1000**4,
    "KiB": 1024, "MiB": 1024**2, "GiB": 1024**3, "TiB": 1024**4,
}  # fmt: skip
_SIZE = re.compile(r"(\d+(?:\.\d+)?) ?([A-Za-z]+)", re.ASCII)
_INTENSITY = re.compile(r"(\d+) in (\S+)", re.ASCII)
_PERCENT = re.compile(r"(\d+(?:\.\d+)?) ?%", re.ASCII)


def lifetime(text: str) -> float:
    """A duration, or `forever` → infinity."""
    return math.inf if text == "forever" else duration(text)


def size(text: str) -> int:
    """`256MB`, `64MiB`, `0` → bytes. MB is 1000², MiB is 1024²."""
    if text == "0":
        return 0
    match = _SIZE.fullmatch(text)
    if match is None or match[2] not in _BYTES:
        raise ValueError(f"invalid size `{text}`: use a number with a unit, such as 256MB (1000²) or 64MiB (1024²)")
    count = float(match[1]) * _BYTES[match[2]]
    if count >= 2**63:
        raise ValueError(f"size `{text}` is too large")
    return int(count)


def percentage(text: str) -> float:
    """`90%` → 0.9."""
    match = _PERCENT.fullmatch(text)
    if match is None or not 0 < float(match[1]) < 100:
        raise ValueError(f"`{text}` is not a percentage between 0 and 100: use a value such as 90%")
    return round(float(match[1]) / 100, 6)


def intensity(text: str) -> tuple[int, float]:
    """`10 in 5m` → (10, 300.0)."""
    match = _INTENSITY.fullmatch(text)
    if match is None:
        raise ValueError(f"invalid rate `{text}`: use a count and a duration, such as `10 in 5m`")
    count, seconds = int(match[1]), duration(match[2])
    if count < 1 or seconds <= 0:
        raise ValueError(f"invalid rate `{text}`: both numbers must be greater than 0")
    return count, seconds


def signal_name(text: str) -> str:
    """`TERM`, `SIGTERM`, `15` → `TERM`."""
    name = text.upper().removeprefix("SIG")
    if name.isascii() and name.isdigit():
        if int(name) not in signals.NUMBERS.values():
            raise ValueError(f"unknown signal {text}")
        return signals.name_of(int(name))
    if name not in signals.NUMBERS:
        raise ValueError(f"unknown signal `{text}`: use a name such as TERM, INT, HUP or USR1")
    return name


def umask(text: str) -> int:
    """`022` or `0o022` → 18. Always octal, as in the shell."""
    digits = text.removeprefix("0o")
    if not re.fullmatch(r"[0-7]{1,4}", digits, re.ASCII) or int(digits, 8) > 0o777:
        raise ValueError(f"invalid umask `{text}`: use three octal digits, such as 022 or 077")
    return int(digits, 8)


def cpus(text: str) -> tuple[int, ...]:
    """`0-3,6` → (0, 1, 2, 3, 6)."""
    chosen: set[int] = set()
    for part in text.replace(" ", "").split(","):
        match = re.fullmatch(r"(\d{1,4})(?:-(\d{1,4}))?", part, re.ASCII)
        first, last = (int(match[1]), int(match[2] or match[1])) if match else (1, 0)
        if first > last or last >= CPUS_MAX:
            raise ValueError(f"invalid CPU list `{text}`: use numbers and ranges, such as 0-3,6")
        chosen.update(range(first, last + 1))
    return tuple(sorted(chosen))


def size_text(count: int) -> str:
    """67108864 → `64MiB`, 500000000 → `500MB`."""
    for unit in ("GiB", "GB", "MiB", "MB", "KiB", "kB"):
        length = _BYTES[unit]
        if count >= length and count % length == 0:
            return f"{count // length}{unit}"
    return f"{count}B"
