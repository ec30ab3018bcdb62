"""Measures work in units that do not depend on machine load."""

import gc
import sys
import time
from collections.abc import Callable
from types import FrameType


def calls_of(work: Callable[[], object]) -> int:
    """Count the calls that `work` makes, including C functions. Garbage collection is paused, since it adds calls."""
    count = 0

    def counted(_: FrameType, event: str, __: object) -> None:
        nonlocal count
        count += event in ("call", "c_call")

    collects = gc.isenabled()
    gc.disable()
    sys.setprofile(counted)
    try:
        work()
    finally:
        sys.setprofile(None)
        if collects:
            gc.enable()
    return count


def processor_s_of(work: Callable[[], object], times: int = 3) -> float:
    """The minimum CPU time of `work`. Only for comparing sizes where the work makes no calls, such as a list search."""
    taken = []
    for _ in range(times):
        begun = time.process_time()
        work()
        taken.append(time.process_time() - begun)
    return min(taken)
