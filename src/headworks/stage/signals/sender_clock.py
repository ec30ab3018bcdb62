"""Translates the times of a sender that reports its own current time to this machine's clock. Pure.

A Sparkplug node does so in each message, and an OPC UA server on request. The time of a sample is no such evidence.

Births, deaths and outages happen on this machine's clock, so changes must be on it too: with a clock that is 20 seconds
slow, a change would precede the birth that it replaces. A message shows the offset of its sender's clock plus its own
delay. So the fastest message is the best measure, and those that were held up keep their intervals.

A historical value does not say whether the clock was set before or after it, so it needs an unchanged offset.
"""

from dataclasses import dataclass

DELAY_MS_MAX = 60_000  # of a message; beyond it, the clock has been set back
STEP_MS_MIN, CONFIRMED_AFTER_MS = 5000, 10_000  # a shorter delay that stays the same for so long is a step too
DRIFT_MAX = 0.001
JITTER_MS_MAX = 2000  # by which two measures of one clock may differ
REPEATED_MS_MAX = 3_600_000  # for which a clock that was set back makes its times ambiguous


@dataclass(slots=True)
class SenderClock:
    """Describes the latest message. `sent_ms` is on this machine's clock, and never after its arrival."""

    sent_ms: int = 0
    measured_ms: int = 0  # the first measure of the offset
    settled_ms: int = 0  # a translated time up to this one may have had another offset
    backdated_ms: int = 0  # by which it has shown the preceding messages to have been translated too early
    _payload_ms: int = 0
    _behind_ms: float = 0.0
    _late_since_ms: int = 0  # the first arrival of the latest messages with the same long delay
    _late_behind_ms: int = 0

    def observe(self, payload_ms: int | None, arrival_ms: int, *, is_birth: bool = False) -> None:
        """Note a message. If its timestamp has not advanced, it counts as sent at its arrival.

        A birth stamped 11:59:40 arrives at 12:00:00, so the clock is 20 s slow. A message stamped 11:59:50 that arrives
        at 12:00:40 was held up, and was sent at 12:00:10. If it arrives at 12:05:00, the clock has been set back.
        So it has if one stamped 12:00:10 then arrives at 12:01:00: a backlog catches up, but a clock stays behind.
        """
        self.backdated_ms = 0
        if not payload_ms:
            self.sent_ms = arrival_ms
            return
        behind_ms = arrival_ms - payload_ms
        expected_ms = self._behind_ms + (payload_ms - self._payload_ms) * DRIFT_MAX
        has_advanced = 0 < self._payload_ms < payload_ms
        is_delayed = has_advanced and not is_birth and 0 < behind_ms - expected_ms <= DELAY_MS_MAX
        is_as_late = bool(self._late_since_ms) and abs(behind_ms - self._late_behind_ms) <= JITTER_MS_MAX
        if is_as_late and (is_birth or arrival_ms - self._late_since_ms >= CONFIRMED_AFTER_MS):
            is_delayed = False
            self.backdated_ms = round(behind_ms - self._behind_ms)
        if not (is_delayed and behind_ms - expected_ms > STEP_MS_MIN):
            self._late_since_ms = 0
        elif not is_as_late:
            self._late_since_ms, self._late_behind_ms = arrival_ms, behind_ms
        if not self.measured_ms:
            self.measured_ms = arrival_ms
        elif not is_delayed:
            self._note_step(behind_ms - self._behind_ms, arrival_ms)
        self._payload_ms, self._behind_ms = payload_ms, expected_ms if is_delayed else behind_ms
        self.sent_ms = self.translate(payload_ms)

    def translate(self, sender_ms: int) -> int:
        """The same instant on this machine's clock."""
        return sender_ms + round(self._behind_ms)

    def _note_step(self, back_ms: float, arrival_ms: int) -> None:
        drift_ms = (arrival_ms - self.translate(self._payload_ms)) * DRIFT_MAX
        if abs(back_ms) > JITTER_MS_MAX + drift_ms:
            repeated_ms = min(max(0, round(back_ms)), REPEATED_MS_MAX)
            self.settled_ms = max(self.settled_ms, arrival_ms + repeated_ms)
