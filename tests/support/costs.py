"""A pytest plugin that records the CPU time and platform starts of each test in the XML report.

Platforms detach from the test that starts them, so `getrusage` misses most of their CPU time. A software counter of
`perf_event_open` is inherited by all descendants. Where the kernel denies it, only awaited children are counted.
A shared fixture is charged to the first test that uses it. scripts/cost_report.py adds up the figures per file.
"""

import ctypes
import os
import struct
from collections import Counter
from functools import cache

import pytest

PERF_EVENT_OPEN = {"x86_64": 298, "aarch64": 241}
PERF_TYPE_SOFTWARE = 1
PERF_COUNT_SW_TASK_CLOCK = 1
PERF_ATTR_SIZE = 64
PERF_FLAG_FD_CLOEXEC = 8
INHERIT = 1 << 1
EXCLUDE_KERNEL = 1 << 5  # required of unprivileged callers; the task clock includes system time regardless

_totals = Counter[str]()
_AT_START = pytest.StashKey[dict[str, float]]()


def count_platform_start() -> None:
    """Charge the start of a platform to the current test."""
    _totals["platform_starts"] += 1


def cpu_s() -> float:
    """Return the CPU time of this process and of the descendants that it started after the first call."""
    counter = _task_clock()
    if counter is None:
        return sum(os.times()[:4])
    return struct.unpack("Q", os.read(counter, 8))[0] / 1e9


def counts_detached_processes() -> bool:
    """Whether `cpu_s` includes platforms. Call it before they start."""
    return _task_clock() is not None


@cache
def _task_clock() -> int | None:
    number = PERF_EVENT_OPEN.get(os.uname().machine)
    if number is None:
        return None
    flags = INHERIT | EXCLUDE_KERNEL
    attributes = struct.pack("IIQ24xQ16x", PERF_TYPE_SOFTWARE, PERF_ATTR_SIZE, PERF_COUNT_SW_TASK_CLOCK, flags)
    descriptor = ctypes.CDLL(None).syscall(number, attributes, 0, -1, -1, PERF_FLAG_FD_CLOEXEC)
    return descriptor if descriptor >= 0 else None


def _readings() -> dict[str, float]:
    return {"cpu_s": cpu_s(), "platform_starts": _totals["platform_starts"]}


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> None:
    item.stash[_AT_START] = _readings()
    item.user_properties.append(("node_id", item.nodeid))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> None:
    if call.when == "teardown":
        at_start = item.stash[_AT_START]
        item.user_properties.extend((name, round(value - at_start[name], 3)) for name, value in _readings().items())
