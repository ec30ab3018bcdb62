"""The account of input that a live source has missed. It feeds a metric and the condition `stage-missed`.

Everything is counted, but only a lasting or large loss is a warning: a busy machine skips a poll now and then, and
every restart leaves a short gap.
"""

import logging
import threading
import time
from dataclasses import dataclass
from enum import Enum

CLEAR_S = 30.0  # without a further miss
SKIPPED_S_MIN = 5.0  # the polling time, summed over devices, from which skipped polls are a warning
GAP_S_MIN = 20.0  # likewise for a restart
GRID_STEP_S_MAX = 0.04


class Cause(Enum):
    """The name, in lower case, is the label of the metric."""

    SKIPPED_POLLS = "polls skipped because the device, the topic or the machine was too slow"
    REFUSED_REQUESTS = "requests refused with status 503"
    SATURATED_SECONDS = "seconds in which the MQTT session was saturated, so that the broker may have dropped messages"
    DROPPED_BY_BROKER = "messages that the MQTT broker has dropped, judging by its packet ids"
    BURSTS = "bursts that may have overflowed the queue of the MQTT broker"
    OVERFLOWS = "overflows of a queue in the server"
    LOST_NOTIFICATIONS = "notification messages that the server could not retransmit"
    DROPPED_RECORDS = "records dropped because the topic was unavailable or too slow"
    RESTART_GAP = "readings missed while the stage was not running, at least"
    UNHEARD_SECONDS = "seconds between the last line before a restart and the new connection"


@dataclass
class _Episode:
    count: int = 0
    weight: float = 0.0
    ends_at: float = 0.0
    example: str = ""


class MissedInput:
    """Thread-safe. `totals` covers the run, and is replaced as a whole."""

    def __init__(self) -> None:
        self.totals: dict[str, int] = {}
        self._episodes: dict[Cause, _Episode] = {}
        self._lock = threading.Lock()

    def add(self, cause: Cause, count: int = 1, *, weight: float = 1.0, example: str = "") -> None:
        """Count misses. They become a warning once the weights of an episode add up to 1. `example` is a device."""
        if count <= 0:
            return
        label, now = cause.name.lower(), time.monotonic()
        with self._lock:
            self.totals = self.totals | {label: self.totals.get(label, 0) + count}
            if not weight:
                return
            episode = self._episodes.get(cause)
            if episode is None or episode.ends_at <= now:
                episode = self._episodes[cause] = _Episode()
            is_new_warning = episode.weight < 1 <= episode.weight + weight
            episode.count += count
            episode.example = example or episode.example
            episode.weight += weight
            episode.ends_at = now + CLEAR_S
        if is_new_warning:
            logging.getLogger("headworks").warning("%s: %d", cause.value, episode.count)

    def skipped(self, polls: int, every_s: float, *, is_reported: bool = False, example: str = "") -> None:
        """Count skipped polls. `is_reported`: another warning already names the cause, such as a dead device."""
        weight = 0.0 if is_reported else polls * every_s / SKIPPED_S_MIN
        self.add(Cause.SKIPPED_POLLS, polls, weight=weight, example=example)

    def restarted(self, readings: int, gap_s: float) -> None:
        """Count readings that fell between two runs."""
        self.add(Cause.RESTART_GAP, readings, weight=float(gap_s >= GAP_S_MIN))

    @property
    def warning(self) -> str:
        """The current episodes with their counts; usually empty."""
        now = time.monotonic()
        with self._lock:
            return "; ".join(
                f"{cause.value}: {episode.count:,}{episode.example and f', most recently for {episode.example}'}"
                for cause, episode in self._episodes.items()
                if episode.weight >= 1 and episode.ends_at > now
            )


class PollSchedule:
    """Fixed intervals on the monotonic clock, from the first poll on."""

    def __init__(self, every_s: float) -> None:
        self.every_s = every_s
        self.due_at = 0.0

    def advance(self) -> int:
        """Begin a poll, and return how many were skipped before it."""
        now = time.monotonic()
        self.due_at = self.due_at or now
        skipped = max(0, int((now - self.due_at) // self.every_s))
        self.due_at += (skipped + 1) * self.every_s
        return skipped

    def approach_grid(self) -> None:
        """Shorten this interval slightly, until the polls begin on a whole second like those of other sources."""
        if self.every_s % 1 == 0:
            self.due_at -= min(self.due_at % 1, GRID_STEP_S_MAX)
