"""Detects OOM kills from the kernel log.

Boot sees only a SIGKILL. Reading the log requires root unless `dmesg` is unrestricted; without it, the run is reported
as "killed by KILL". Used by `headworks/system/boot/connection.py`.
"""

import ctypes
import re
import time
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

from headworks.native import IS_LINUX, signals

_READ_ALL = 3  # SYSLOG_ACTION_READ_ALL: the newest lines that fit
_BYTES_MAX = 256 << 10
_CLOCK_TOLERANCE_S = 60.0  # the log's clock may drift slightly
_KILLED = re.compile(rb"^<\d+>\[ *(\d+\.\d+)[^]]*\] oom-kill:.*,pid=(\d+),", re.MULTILINE)
_COUNT = re.compile(rb"^oom_kill (\d+)$", re.MULTILINE)

OomKills = tuple[tuple[float, int], ...]  # seconds since the machine's boot, and pid


def with_oom(message: Mapping[str, Any]) -> Mapping[str, Any]:
    """Set `oom` in an `ended` event from boot, based on the kernel log. Other messages are returned unchanged."""
    if not IS_LINUX or message.get("event") != "ended" or message.get("signal") != signals.KILL or message.get("oom"):
        return message
    started = time.monotonic() - (time.time() - float(message["started_at"]))
    return {**message, "oom": includes(_read_kills(), int(message["pid"]), started - _CLOCK_TOLERANCE_S)}


def includes(killed: OomKills, pid: int, since: float) -> bool:
    """Whether the PID was killed after `since`, in seconds since the machine booted."""
    return any(victim == pid and at >= since for at, victim in killed)


def oom_kills_in(log: bytes) -> OomKills:
    """The OOM kills in this part of the kernel's log."""
    return tuple((float(match[1]), int(match[2])) for match in _KILLED.finditer(log))


def _read_kills() -> OomKills:
    """Reading the log takes milliseconds and delays a restart, so it is cached until the OOM kill counter changes."""
    try:
        count = _COUNT.search(Path("/proc/vmstat").read_bytes())
    except OSError:
        count = None
    return _cached_kills(count[1]) if count else oom_kills_in(_newest())


@lru_cache(maxsize=1)
def _cached_kills(_count: bytes) -> OomKills:
    return oom_kills_in(_newest())


def _newest() -> bytes:
    """The tail of the kernel log, or nothing without permission to read it."""
    buffer = ctypes.create_string_buffer(_BYTES_MAX)
    size = ctypes.CDLL(None).klogctl(_READ_ALL, buffer, _BYTES_MAX)
    return buffer.raw[: max(0, size)]
