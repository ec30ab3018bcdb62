"""Detects that an MQTT session cannot keep up. Pure. The protocol reports neither a queue nor dropped messages."""

from math import inf

PERIOD_S, PERIOD_BATCHES_MIN = 5.0, 3  # over which saturation is judged
PAUSE_S = 10.0  # between two batches: a quiet time, or an outage of the topic
IDLE_SHARE_MAX, FULL_SHARE_MIN = 0.2, 0.7
PROMPT_S = 0.05  # of idleness after an acknowledgement; a later message was not queued
QUEUE_SHARE_MIN = 0.8  # of the broker's limit, because the count is an estimate
PACKET_IDS = 0xFFFF
CONSECUTIVE_MIN, GAP_MAX = 500, 30_000  # a larger step is a broker that reuses ids


class Saturation:
    """A session is saturated if its batches are full, and the stage hardly ever waits for new messages.

    Waiting for a slow broker or network is not idleness. So a ping follows the acknowledgements of a full batch, and
    only the time after its response counts: by then, the broker has sent what it had queued.
    """

    def __init__(self) -> None:
        self._pings = 0  # without a response
        self.batch_idle_s = 0.0  # since the last acknowledgement
        self.since: float | None = None  # the start of the saturated periods, while messages keep coming
        self._begin(-inf)

    def _begin(self, now: float) -> None:
        self._began_at = self._acknowledged_at = now
        self._batches = 0
        self._fill = self._idle_s = 0.0

    def pinged(self) -> None:
        """A ping was sent."""
        self._pings += 1

    def responded(self) -> None:
        """A ping response has arrived, possibly for a keepalive."""
        self._pings = max(0, self._pings - 1)

    def waited(self, seconds: float) -> None:
        """The stage had nothing to read."""
        if not self._pings:
            self._idle_s += seconds
            self.batch_idle_s += seconds
            if self.batch_idle_s > IDLE_SHARE_MAX * PERIOD_S:
                self.since = None

    def acknowledged(self, fill: float, now: float) -> int:
        """Count a batch that filled this share of the window. Returns the length of a saturated period, or 0."""
        self.batch_idle_s = 0.0
        if now - self._acknowledged_at > PAUSE_S:
            self._begin(now)
            return 0
        self._acknowledged_at = now
        self._fill += fill
        self._batches += 1
        if (period_s := now - self._began_at) < PERIOD_S or self._batches < PERIOD_BATCHES_MIN:
            return 0
        is_busy = self._idle_s < IDLE_SHARE_MAX * period_s
        is_full = self._fill >= FULL_SHARE_MIN * self._batches
        is_saturated = is_busy and is_full
        self.since = (self.since or self._began_at) if is_saturated else None
        self._begin(now)
        return round(period_s) if is_saturated else 0


class Bursts:
    """Finds runs of queued messages that are long enough to have filled the broker's queue.

    A run is an upper bound of the queue's length, because messages are added while the queue drains.
    """

    def __init__(self, queue_max: int) -> None:
        self._threshold = QUEUE_SHARE_MIN * queue_max
        self._run = self._in_batch = self._count = 0
        self._idle_s_max: float | None = None

    def received(self, count: int, idle_s: float) -> None:
        """Count QoS 1 messages that arrived after this much idleness in their batch."""
        if self._idle_s_max is None:  # the wait for the connection is not idleness
            self._idle_s_max = idle_s + PROMPT_S
        if idle_s < self._idle_s_max:
            self._count += self._run < self._threshold <= self._run + count
            self._run += count
            self._in_batch += count

    def acknowledged(self, window: int) -> None:
        """End a batch. If queued messages did not fill the window, the queue was empty."""
        if self._in_batch < FULL_SHARE_MIN * window:
            self._run = 0
        if self._idle_s_max is not None:
            self._idle_s_max = PROMPT_S
        self._in_batch = 0

    def take_count(self) -> int:
        """The number of bursts since the previous call."""
        count, self._count = self._count, 0
        return count


class PacketIdGaps:
    """Mosquitto numbers a session's messages before it drops them. Gaps count only if a broker numbers like that."""

    def __init__(self) -> None:
        self._last = self._consecutive = self._missing = 0

    def observe(self, packet_ids: list[int]) -> None:
        """Note the ids of received messages."""
        if packet_ids == list(range(self._last + 1, self._last + 1 + len(packet_ids))):
            self._last += len(packet_ids)
            self._consecutive += len(packet_ids)
            return
        for packet_id in packet_ids:
            gap = (packet_id - self._last - 1) % PACKET_IDS
            self._last = packet_id
            if not gap:
                self._consecutive += 1
            elif gap < GAP_MAX and self._consecutive >= CONSECUTIVE_MIN:
                self._missing += gap
            else:
                self._consecutive = 0

    def take_missing(self) -> int:
        """The number of skipped ids since the previous call."""
        missing, self._missing = self._missing, 0
        return missing
