"""Kills a run when its lease expires without a renewal from the system process.

One second later another machine may start the same unit, so the kill must not depend on any single process:

    system has died or is partitioned        boot kills the run
    boot is stopped or blocked on a disk     a kernel timer kills boot shortly afterwards; then:
    boot has died                            the kernel kills the run's main process (see `spawn.trampoline`),
                                             and the next boot kills any leftovers

Expiry times are on CLOCK_BOOTTIME, which advances during suspend. The timer that kills boot does not, so after a resume
boot kills the run and survives.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Mapping

from hwboot import linux
from hwboot.loop import log
from hwboot.run_states import ENDED
from hwboot.runs import Runs
from hwboot.wire import RequestError

LATE_S = 0.8  # others may start the unit a second after the end of its lease


class Leases:
    """The expiry times of leased runs, by name."""

    def __init__(self, runs: Runs) -> None:
        self._runs = runs
        self._expires_at: dict[str, float] = {}
        try:
            self._alarm = linux.new_timer(time.CLOCK_BOOTTIME, signal.SIGALRM)
            self._kill_timer = linux.new_timer(time.CLOCK_MONOTONIC, signal.SIGKILL)
            self.can_be_kept = True
        except (OSError, AttributeError):
            self.can_be_kept = False
            return
        runs.loop.on_signal(signal.SIGALRM, self._expire)
        for run in runs.runs.values():  # adopted runs; the kernel has killed most of them with their boot
            if run.spec["lease_until"] and run.state != ENDED:
                self._expires_at[run.name] = 0.0
        runs.loop.after(0, self._expire)

    def check(self, run: str, until: float) -> None:
        """Refuse to start a run whose lease has expired or cannot be enforced."""
        if not self.can_be_kept:
            raise RequestError("Refused", "no_leases", f"cannot start {run}: lease timers are unavailable on this host")
        if until <= _now():
            raise RequestError("Refused", "lease_is_over", f"cannot start {run}: its lease expired")

    def set(self, until: Mapping[str, float]) -> None:
        """Register the leases of runs that are about to start."""
        if until:
            self._expires_at.update(until)
            self._arm()

    def renew(self, until: Mapping[str, float]) -> None:
        """Update the expiry times of known leases."""
        self._expires_at.update({name: expiry for name, expiry in until.items() if name in self._expires_at})
        self._expire()

    def _expire(self) -> None:
        """Kill the runs whose lease has expired, and rearm the timers."""
        now = _now()
        for name in [name for name, until in self._expires_at.items() if until <= now]:
            del self._expires_at[name]
            run = self._runs.runs.get(name)  # None if it failed to start
            if run is not None and run.state != ENDED:
                self._runs.end_lease(run)
                log(f"killing {name}: its lease expired")
        self._arm()

    def _arm(self) -> None:
        first = min(self._expires_at.values(), default=None)
        linux.set_timer(self._alarm, first)
        late_at = None if first is None else time.monotonic() + max(0.0, first - _now()) + LATE_S
        linux.set_timer(self._kill_timer, late_at)


def _now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)
