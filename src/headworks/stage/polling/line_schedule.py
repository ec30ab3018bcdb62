"""Decides which devices of a line a round polls, and how long it waits for each. Pure.

The devices of a line take turns, so each timeout delays the others. Working devices therefore come first, then those
that worked recently or were never tried. Dead devices get the remaining time, each after its own backoff.

A gateway keeps waiting for a dead device after the poller has given up, and queues the next request meanwhile. That
request gets a longer timeout, so that its device is not blamed.
"""

from dataclasses import dataclass
from enum import IntEnum
from math import inf

RETRIES = 2  # rounds in which a device that has stopped responding is tried again at once
REST_FACTOR = 10  # so that failed retries take about a tenth of a line's time
GATEWAY_WAIT_S_MAX = 3.0  # the presumed timeout of a gateway, unless that exceeds the following multiple of ours
GATEWAY_TIMEOUTS_MAX = 10
NOTABLE_DELAY = 0.1  # of the polling interval
TIMER_TOLERANCE = 0.9


class _Standing(IntEnum):
    """In the order of polling."""

    WORKING = 0
    RECENT = 1
    UNTRIED = 2
    DEAD = 3


@dataclass
class _Health:
    standing: _Standing = _Standing.UNTRIED
    has_responded: bool = False
    failures: int = 0  # in a row
    failing_since: float = 0.0
    failed_at: float = 0.0
    failure_s: float = 0.0  # the duration of the last failed poll

    @property
    def priority(self) -> tuple[_Standing, float]:
        return self.standing, self.failed_at if self.standing is _Standing.DEAD else self.failures

    @property
    def retry_at(self) -> float:
        """The backoff grows with the outage, up to a multiple of the time that an attempt wastes."""
        return self.failed_at + min((self.failed_at - self.failing_since) / 2, REST_FACTOR * self.failure_s)


class LineSchedule:
    """Devices are identified by their index. Times are on the monotonic clock."""

    def __init__(self, devices: int, every_s: float, timeout_s: float) -> None:
        self._devices = [_Health() for _ in range(devices)]
        self._every_s = every_s
        self._timeout_s = timeout_s
        self._gateway_wait_s = min(GATEWAY_WAIT_S_MAX, GATEWAY_TIMEOUTS_MAX * timeout_s) if devices > 1 else 0.0
        self._alive = 0  # working and recent devices
        self._next_round_at = inf
        self._round_failures = 0
        self._has_failed_before = False  # in the previous round
        self._busy_until = -inf  # the gateway may still be waiting for a device
        self._rest_until = -inf  # dead devices have used up their share of the time
        self._delaying_since = inf  # the time from which the last failed retry has delayed working devices, if it has

    def begin_round(self, next_round_at: float) -> list[int]:
        """Return all devices in the order in which `is_due` must be asked."""
        self._next_round_at = next_round_at
        self._has_failed_before = self._round_failures > 0
        self._round_failures = 0
        if len(self._devices) == 1:
            return [0]
        return sorted(range(len(self._devices)), key=lambda index: self._devices[index].priority)

    def is_due(self, index: int, now: float) -> bool:
        """Whether to poll the device in this round."""
        device = self._devices[index]
        has_time = now < self._next_round_at
        if device.standing is _Standing.WORKING:
            return has_time or self._round_failures < 2  # several devices may have died at once
        is_first_retry = device.standing is _Standing.RECENT and device.failures == 1
        if not self._alive or (is_first_retry and not self._round_failures):
            return has_time or not self._round_failures
        is_catching_up = self._has_failed_before and not has_time
        may_overrun = not (self._round_failures or is_catching_up)  # or a full line would never be searched
        if device.standing is not _Standing.DEAD:
            return self._free_at(now) < self._next_round_at or may_overrun
        if now < max(device.retry_at, self._rest_until):
            return False
        return self._free_at(now) + device.failure_s <= self._next_round_at or may_overrun

    def timeout_s(self, now: float) -> float:
        """The timeout of a poll that begins now."""
        return self._timeout_s + max(0.0, self._busy_until - now)

    def responded(self, index: int, now: float) -> None:
        """Note a successful poll."""
        if (delay_s := now - self._delaying_since) > NOTABLE_DELAY * self._every_s:
            self._rest_until = now + REST_FACTOR * delay_s
        if delay_s > 0:
            self._delaying_since = inf
        self._busy_until = -inf
        device = self._devices[index]
        if device.standing is _Standing.WORKING:
            return
        if not self._alive:
            self._recover_line()
        device.has_responded = True
        device.failures = 0
        self._set_standing(device, _Standing.WORKING)

    def failed(self, index: int, started_at: float, now: float) -> None:
        """Note a poll that has failed although the line is connected."""
        device = self._devices[index]
        if device.standing is _Standing.DEAD and self._alive:
            self._delaying_since = max(started_at, self._next_round_at)
        elif device.standing <= _Standing.RECENT:  # a further delay is not the fault of a retry
            self._delaying_since = inf
        timeout_s = self.timeout_s(started_at)
        device.failure_s = now - started_at
        if device.failure_s >= TIMER_TOLERANCE * timeout_s:
            device.failure_s = max(self._timeout_s, now - self._free_at(started_at))
            self._busy_until = now - self._timeout_s + self._gateway_wait_s
        else:
            self._busy_until = -inf
        if not device.failures:
            device.failing_since = now
        device.failed_at = now
        device.failures += 1
        self._round_failures += 1
        is_recent = device.has_responded and device.failures <= RETRIES
        self._set_standing(device, _Standing.RECENT if is_recent else _Standing.DEAD)

    def disconnected(self) -> None:
        """Note that the line cannot be reached, which says nothing about its devices."""
        self._delaying_since = inf

    def _free_at(self, now: float) -> float:
        return max(now, self._busy_until)

    def _recover_line(self) -> None:
        """All devices were dead, probably for one reason. Those that once worked are tried without a backoff."""
        for device in self._devices:
            if device.has_responded:
                self._set_standing(device, _Standing.RECENT)

    def _set_standing(self, device: _Health, standing: _Standing) -> None:
        self._alive += (standing <= _Standing.RECENT) - (device.standing <= _Standing.RECENT)
        device.standing = standing
