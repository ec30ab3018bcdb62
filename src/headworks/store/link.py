"""Multiplexes streams over one connection without head-of-line blocking. Used by both ends of a remote store.

A stream is a request with its response, or a watch. Long messages are split into frames, so a short response never
waits for an entire list. `WINDOW_BYTES` limits the frames and batches in flight. More would only fill the buffers of a
slow link, where a keepalive could queue behind them until its lease expired.

A *pulse* (stream 0) is a heartbeat that acknowledges the bytes received and may request a pulse in return. It detects a
silently dropped connection within seconds, regardless of intermediaries.

    [[stream, body, follows], …]     one packet; `follows` indicates whether the message continues

Next: `served.py` and `remote.py`, the two ends.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Protocol

import msgspec
from msgspec import Struct

from headworks.store.messages import Malformed

PART_BYTES = 16 << 10
WINDOW_BYTES = 64 << 10
PULSE_BYTES = WINDOW_BYTES // 4  # send an acknowledgement after receiving this much
PACKET_BYTES_MAX = 256 << 10
FRAMES_WAITING_MAX = 1024
UNFINISHED_BYTES = 200  # overhead charged for each incomplete message
REASON_BYTES_MAX = 120  # WebSocket close reasons are limited in length
PULSE_STREAM = 0


class Connection(Protocol):
    """A message transport, such as a `websockets` connection. Once closed, `send` and `recv` may raise anything."""

    async def send(self, message: bytes, /) -> None: ...

    async def recv(self) -> bytes | str: ...

    async def close(self, code: int = 1000, reason: str = "") -> None: ...


class Ended(Exception):
    """The connection has ended. The message gives the reason."""


class Frame(Struct, frozen=True, array_like=True, gc=False):
    """A fragment of a message. `follows` is `LAST`, `MORE` or `DROPPED`."""

    stream: int
    body: bytes
    follows: int = 0


LAST, MORE, DROPPED = 0, 1, 2  # DROPPED discards the frames received so far


class Pulse(Struct, frozen=True, array_like=True, gc=False):
    """`arrived_bytes` is the total of all bodies received. `answer` requests an immediate pulse in return."""

    arrived_bytes: int
    answer: bool = False


class Pace(Struct, frozen=True):
    """The idle times before requesting a pulse and before giving up, and the limit on buffered incomplete messages."""

    pulse_s: float
    silence_s: float
    unfinished_bytes_max: int


class _Held(Struct, eq=False):
    """A frame blocked by flow control, with the future that its sender awaits."""

    frame: Frame
    on_last: Callable[[], None] | None
    turn: asyncio.Future[None]


_encode = msgspec.msgpack.Encoder().encode
_decode_packet = msgspec.msgpack.Decoder(tuple[Frame, ...]).decode
_decode_pulse = msgspec.msgpack.Decoder(Pulse).decode


class Link:
    """One end of a connection. Nothing is sent until `run` is called."""

    def __init__(self, connection: Connection, pace: Pace) -> None:
        self._connection = connection
        self.pace = pace
        self._waiting: deque[Frame] = deque()  # ready to send
        self._held: deque[_Held] = deque()  # blocked until the peer acknowledges more
        self._wake = asyncio.Event()  # there is something to send
        self._closed = False
        self._sent_bytes = self._confirmed_bytes = 0
        self._arrived_bytes = self._reported_bytes = 0
        self._pulse_due = self._asks = False
        self._sent_at = self._received_at = self._pinged_at = time.monotonic()
        self._unfinished: dict[int, bytearray] = {}
        self._unfinished_bytes = 0

    async def run(self, take: Callable[[int, bytes], None]) -> None:
        """Send queued frames and pass each incoming message to `take`. Raises `Ended`, or any error from `take`."""
        tasks = [asyncio.create_task(work) for work in (self._receive(take), self._send(), self._watch_silence())]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._closed = True
            for held in self._held:
                if not held.turn.done():
                    held.turn.set_exception(Ended("the connection is closed"))
            for task in tasks:
                task.cancel()
            results = await asyncio.gather(*tasks, return_exceptions=True)
        raise next(result for result in results if isinstance(result, Exception))

    async def send(
        self, stream: int, body: bytes, *, in_turn: bool = False, on_last: Callable[[], None] | None = None
    ) -> None:
        """Send a message, returning once its last frame is queued. Raises `Ended`.

        With `in_turn`, the first frame is subject to flow control, as later frames always are. `on_last` is called once
        the message can no longer be withdrawn.
        """
        try:
            for frame in _parts(stream, body):
                if self._closed:
                    raise Ended("the connection is closed")
                if len(self._waiting) < FRAMES_WAITING_MAX and (not in_turn or (not self._held and self._is_open())):
                    self._post(frame, on_last)
                else:
                    self._held.append(_Held(frame, on_last, asyncio.get_running_loop().create_future()))
                    await self._held[-1].turn
                in_turn = True
        except asyncio.CancelledError:
            if len(body) > PART_BYTES:
                self._post(Frame(stream, b"", DROPPED), None)
            raise

    def post(self, stream: int, body: bytes) -> None:
        """Queue a short message, bypassing flow control."""
        self._post(Frame(stream, body), None)

    def _is_open(self) -> bool:
        """Whether the window has room."""
        return self._sent_bytes - self._confirmed_bytes < WINDOW_BYTES

    def _release(self) -> None:
        """Queue held frames while the window has room, and wake their senders."""
        while self._held and len(self._waiting) < FRAMES_WAITING_MAX and self._is_open():
            held = self._held.popleft()
            if not held.turn.done():  # else its sender was cancelled
                held.turn.set_result(None)
                self._post(held.frame, held.on_last)

    def _post(self, frame: Frame, on_last: Callable[[], None] | None) -> None:
        if on_last is not None and frame.follows == LAST:
            on_last()
        self._sent_bytes += len(frame.body)
        self._waiting.append(frame)
        self._wake.set()

    async def _send(self) -> None:
        while True:
            if not self._waiting and not self._pulse_due:
                self._wake.clear()
                await self._wake.wait()
            packet = self._packet()
            self._sent_at = time.monotonic()
            try:
                await self._connection.send(_encode(packet))
            except Exception as error:
                raise Ended(_error_text(error)) from error

    def _packet(self) -> list[Frame]:
        """Build the next packet. Batching short frames is much cheaper than sending them individually."""
        packet: list[Frame] = []
        if self._pulse_due:
            packet.append(Frame(PULSE_STREAM, _encode(Pulse(self._arrived_bytes, self._asks))))
            self._pulse_due, self._asks, self._reported_bytes = False, False, self._arrived_bytes
        size_bytes = 0
        while self._waiting and size_bytes < PART_BYTES:
            packet.append(self._waiting.popleft())
            size_bytes += len(packet[-1].body)
        self._release()
        return packet

    async def _watch_silence(self) -> None:
        """Request a pulse when either direction is idle, and give up if nothing is received."""
        while True:
            now = time.monotonic()
            ping_at = max(min(self._sent_at, self._received_at), self._pinged_at) + self.pace.pulse_s
            if now >= self._received_at + self.pace.silence_s:
                raise Ended(f"no data received for {self.pace.silence_s:g} s")
            if now >= ping_at:
                self._pinged_at, self._asks = now, True
                self._send_pulse()
            else:
                await asyncio.sleep(min(ping_at, self._received_at + self.pace.silence_s) - now)

    async def _receive(self, on_message: Callable[[int, bytes], None]) -> None:
        while True:
            try:
                data = await self._connection.recv()
            except Exception as error:
                raise Ended(_error_text(error)) from error
            self._received_at = time.monotonic()
            for frame in _frames(data):
                if frame.stream == PULSE_STREAM:
                    self._handle_pulse(frame.body)
                elif (body := self._joined(frame)) is not None:
                    on_message(frame.stream, body)
            if self._arrived_bytes - self._reported_bytes >= PULSE_BYTES:
                self._send_pulse()

    def _handle_pulse(self, body: bytes) -> None:
        try:
            pulse = _decode_pulse(body)
        except msgspec.MsgspecError as error:
            raise Malformed(f"malformed heartbeat: {error}") from None
        self._confirmed_bytes = pulse.arrived_bytes
        self._release()
        if pulse.answer:
            self._send_pulse()

    def _send_pulse(self) -> None:
        self._pulse_due = True
        self._wake.set()

    def _joined(self, frame: Frame) -> bytes | None:
        """Buffer a frame, and return the complete message if it was the last."""
        self._arrived_bytes += len(frame.body)
        parts = self._unfinished.get(frame.stream)
        if parts is None:
            if frame.follows == LAST:
                return frame.body
            if frame.follows == DROPPED:
                return None
            parts = self._unfinished[frame.stream] = bytearray()
            self._unfinished_bytes += UNFINISHED_BYTES
        parts += frame.body
        self._unfinished_bytes += len(frame.body)
        if self._unfinished_bytes > self.pace.unfinished_bytes_max:
            raise Malformed(f"incomplete messages exceed {self.pace.unfinished_bytes_max} bytes")
        if frame.follows == MORE:
            return None
        del self._unfinished[frame.stream]
        self._unfinished_bytes -= len(parts) + UNFINISHED_BYTES
        return bytes(parts) if frame.follows == LAST else None


def _parts(stream: int, body: bytes) -> Iterator[Frame]:
    for start in range(0, len(body) or 1, PART_BYTES):
        yield Frame(stream, body[start : start + PART_BYTES], MORE if start + PART_BYTES < len(body) else LAST)


def _frames(data: bytes | str) -> tuple[Frame, ...]:
    if isinstance(data, str) or len(data) > PACKET_BYTES_MAX:
        raise Malformed("unexpected text message" if isinstance(data, str) else "message too large")
    try:
        return _decode_packet(data)
    except msgspec.MsgspecError as error:
        raise Malformed(f"malformed message: {error}") from None


def _error_text(error: Exception) -> str:
    return str(error) or type(error).__name__


async def close(connection: Connection, code: int, reason: str) -> None:
    """Close a connection in any state, ignoring errors."""
    try:
        await connection.close(code, reason.encode()[:REASON_BYTES_MAX].decode(errors="ignore"))
    except Exception:
        pass  # already closed
