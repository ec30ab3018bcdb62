"""Replies to the barriers of downstream windows, for a stage whose source they cannot see.

Read next: `barrier_messages.py`.
"""

import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from math import inf

from headworks.errors import Denied
from headworks.model.stage.positions import Position
from headworks.stage.interface import Batch, Target
from headworks.stage.windowing.barrier import Barrier, pause
from headworks.stage.windowing.barrier_messages import Mailbox, Reply
from headworks.stage.windowing.upstream import complete_until
from headworks.streams.client.topic_lookup import id_of

POLL_S_MIN, POLL_S_MAX = 0.5, 30.0  # between two checks for a request
HEARTBEAT_S = 30.0  # while a request is pending
RENEW_S = 3600.0  # otherwise, because brokers expire unused groups
log = logging.getLogger("headworks")


class BarrierResponder:
    """`Responder` for a topic target. `owns`: whether this instance replies in a partition."""

    def __init__(
        self, mailbox: Callable[[], Mailbox], barrier: Barrier, target: Target, owns: Callable[[int], bool]
    ) -> None:
        self._mailbox, self._barrier, self._target, self._owns = mailbox, barrier, target, owns
        self._reply, self._replied_at = Reply(), -inf
        self._is_pending = self._is_denied = False
        self._steps = self._serve()

    def step(self, positions: Mapping[int, Position], batches: Sequence[Batch]) -> None:
        if self._is_denied:
            return
        self._barrier.advance(positions, batches)
        try:
            if time.monotonic() - self._replied_at > (HEARTBEAT_S if self._is_pending else RENEW_S):
                self._send(self._reply.token, self._reply.closed_ms)
            next(self._steps, None)
        except Denied as error:
            self._is_denied = True
            log.warning("windows on %s cannot wait for this stage: %s", self._mailbox().topic, error.message)

    def reset(self) -> None:
        self._steps, self._reply, self._replied_at, self._is_pending = self._serve(), Reply(), -inf, False
        self._barrier.close()

    def _serve(self) -> Iterator[str]:
        active_at = time.monotonic()
        while True:
            request = self._mailbox().request()
            if request.token > self._reply.token:
                self._is_pending = True
                upstream_ms = yield from self._barrier.wait(request.poll_s)
                ends = {partition: position.offset for partition, position in self._barrier.positions.items()}
                while (written_ms := complete_until(self._target.written, ends)) is None:
                    yield ""
                bound_ms = min(upstream_ms, written_ms)
                self._send(request.token, None if bound_ms == inf else int(bound_ms))
                self._is_pending, active_at = False, time.monotonic()
            yield ""
            poll_s = min(time.monotonic() - active_at, request.poll_s or inf, POLL_S_MAX)  # exponential backoff
            yield from pause(max(poll_s, POLL_S_MIN))

    def _send(self, token: int, closed_ms: int | None) -> None:
        reply = Reply(token, closed_ms, time.time_ns())
        _, partitions = id_of(self._mailbox().client, self._mailbox().topic)
        self._mailbox().send(reply, filter(self._owns, range(partitions)))
        self._reply, self._replied_at = reply, time.monotonic()
