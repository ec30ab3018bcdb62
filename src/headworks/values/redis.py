"""Mirrors values to Redis, to share them with other platforms and programs.

    hw:values      a hash from name to [value, at, quality, by] as JSON
    hw:readings    a stream of recent batches: `from`, the sending platform; `readings`,
                   [[name, value, at, quality, by], …] as JSON; `forgotten`, names as JSON; a sequence `number`
    hw:stream      a hash with that `number`, and the size in `bytes` by which the stream is trimmed
    hw:sent:ID     a platform's last batch number, which makes a retry after a lost response idempotent

The platform keeps its own copy, so reads are as fast as without Redis. Readings are sent in batches, each in one atomic
script call. While Redis is unavailable they are queued, and on overflow the oldest are dropped and counted. Readings of
other platforms arrive through the stream. If it has a gap, because it was trimmed or Redis lost its data, both sides
are resynchronised. When several platforms change a name concurrently, all keep the last write that Redis received.

Read next: `embedded.py`, the engine that this extends. `system/unit_data/unit_data.py` starts it.
"""

import asyncio
import os
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from typing import Any, NamedTuple

import msgspec
from redis.asyncio import Redis
from redis.exceptions import AuthenticationError, RedisError

from headworks.foundation.addresses import strip_credentials
from headworks.foundation.durations import backoff_s
from headworks.model.signals.validity import Quality
from headworks.values.embedded import NAMES_MAX, Embedded
from headworks.values.types import Reading, Scalar, Value

VALUES, READINGS, STREAM, SENT = "hw:values", "hw:readings", "hw:stream", "hw:sent:"
WAITING_MAX = 1_000_000  # readings: about 200 MB
BATCH_MAX = 10_000
KEPT_BYTES_MAX = 64 * 1024 * 1024  # of the stream: about a million readings
RESPONSE_TIMEOUT_S, BLOCK_MS = 5.0, 2000
BACKOFF_S, BACKOFF_S_MAX = 0.2, 10.0
CANCEL_S = 0.1
_SET = """
local batch, sender, kept_max, readings, forgotten = ARGV[1], ARGV[2], tonumber(ARGV[3]), ARGV[4], ARGV[5]
if tonumber(redis.call('GET', KEYS[4]) or -1) >= tonumber(batch) then return end
local pairs = cmsgpack.unpack(ARGV[6])
for i = 1, #pairs, 2000 do redis.call('HSET', KEYS[1], unpack(pairs, i, math.min(i + 1999, #pairs))) end
for _, name in ipairs(cjson.decode(forgotten)) do redis.call('HDEL', KEYS[1], name) end
if redis.call('XLEN', KEYS[2]) == 0 then redis.call('HSET', KEYS[3], 'bytes', 0) end
local number = redis.call('HINCRBY', KEYS[3], 'number', 1)
redis.call('XADD', KEYS[2], '*', 'from', sender, 'readings', readings, 'forgotten', forgotten, 'number', number)
local bytes = redis.call('HINCRBY', KEYS[3], 'bytes', #readings + #forgotten + 100)
while bytes > kept_max and redis.call('XLEN', KEYS[2]) > 1 do
    local id, fields = unpack(redis.call('XRANGE', KEYS[2], '-', '+', 'COUNT', 1)[1])
    redis.call('XDEL', KEYS[2], id)
    if fields[7] == 'number' then bytes = redis.call('HINCRBY', KEYS[3], 'bytes', -#fields[4] - #fields[6] - 100) end
end
redis.call('SET', KEYS[4], batch, 'EX', 86400)
"""
_decode = msgspec.json.decode
_DECODE_ERRORS = (LookupError, ValueError, TypeError)  # raised by malformed data from other programs
_FORMS = ("protocol", "decode_responses", "legacy_responses")  # client options that change the response format


class _Shared(msgspec.Struct, array_like=True, gc=False):
    """A reading in the stream."""

    name: str
    value: Scalar
    at: float
    quality: Quality
    by: Any


class _Place(NamedTuple):
    """The last entry of the stream that was read."""

    id: str
    number: int


class RedisMirror:
    """Connects an engine to the Redis at a URL, until `close`."""

    def __init__(self, engine: Embedded, url: str) -> None:
        self._engine = engine
        self._name = strip_credentials(url).removeprefix("redis://").removeprefix("rediss://")
        base_url, _, query = url.partition("?")
        url = f"{base_url}?{'&'.join(option for option in query.split('&') if option.partition('=')[0] not in _FORMS)}"
        options: dict[str, Any] = {"socket_timeout": RESPONSE_TIMEOUT_S, "socket_connect_timeout": RESPONSE_TIMEOUT_S}
        blocking_options: dict[str, Any] = {**options, "socket_timeout": RESPONSE_TIMEOUT_S + BLOCK_MS / 1000}
        self._redis: Any = Redis.from_url(url, **options)
        self._reader: Any = Redis.from_url(url, **blocking_options)
        self._id = os.urandom(8).hex()
        self._waiting: deque[Value | str] = deque()  # readings, and names that were forgotten
        self._sending: list[Value | str] = []  # the batch that is repeated until Redis confirms it
        self._batches = 0
        self._changed: set[str] | None = None  # during a resync: the names with unsent changes
        self._received: set[str] = set()  # names whose latest change came from Redis
        self._wake, self._is_receiving = asyncio.Event(), False
        self._errors = {self._send_all: "", self._receive_all: ""}
        self.lost = 0
        engine.on_change.append(self._enqueue)
        self._tasks = [asyncio.create_task(work()) for work in (self._send_all, self._receive_all)]

    @property
    def trouble(self) -> str:
        """Why sending or receiving currently fails; empty if both work."""
        return next(filter(None, self._errors.values()), "")

    @property
    def waiting(self) -> int:
        """The number of readings that Redis has not confirmed."""
        return len(self._waiting) + len(self._sending)

    def _enqueue(self, values: Sequence[Value], gone: Sequence[str]) -> None:
        if self._is_receiving:
            return
        if self._changed is not None:
            self._changed.update(gone, (value.name for value in values))
        if self._received:
            self._received.difference_update(gone, (value.name for value in values))
        self._waiting.extend(values)
        self._waiting.extend(gone)
        while len(self._waiting) > WAITING_MAX:
            self._waiting.popleft()
            self.lost += 1
        if self._waiting:
            self._wake.set()

    async def _send_all(self) -> None:
        failures = 0
        while True:
            await self._wake.wait()
            if not self._sending:
                self._sending = [self._waiting.popleft() for _ in range(min(BATCH_MAX, len(self._waiting)))]
                self._batches += 1
            try:
                await self._send(self._sending)
            except (RedisError, OSError) as error:
                failures += 1
                self._errors[self._send_all] = self._reason(error)
                await asyncio.sleep(backoff_s(failures, BACKOFF_S, BACKOFF_S_MAX))
                continue
            failures, self._errors[self._send_all], self._sending = 0, "", []
            if not self._waiting:
                self._wake.clear()

    async def _send(self, changes: Sequence[Value | str]) -> None:
        if not changes:
            return
        last = {change if isinstance(change, str) else change.name: change for change in changes}.values()
        pairs = [
            part
            for change in last
            if not isinstance(change, str)
            for part in (change.name, _encode([change.value, change.at, change.quality, change.by]))
        ]
        readings = [
            (change.name, change.value, change.at, change.quality, change.by)
            for change in changes
            if not isinstance(change, str)
        ]
        texts = (
            _encode(readings),
            _encode([change for change in last if isinstance(change, str)]),
            msgspec.msgpack.encode(pairs),
        )
        keys = (VALUES, READINGS, STREAM, SENT + self._id)
        await self._redis.eval(_SET, len(keys), *keys, self._batches, self._id, KEPT_BYTES_MAX, *texts)

    async def _receive_all(self) -> None:
        """Load the current values, then follow the stream."""
        failures, position = 0, None
        while True:
            try:
                if position is None or (failures and not await self._reader.xrange(READINGS, position.id, position.id)):
                    position = await self._load()
                position = await self._receive(position)
                failures, self._errors[self._receive_all] = 0, ""
            except (RedisError, OSError) as error:
                failures += 1
                self._errors[self._receive_all] = self._reason(error)
                await asyncio.sleep(backoff_s(failures, BACKOFF_S, BACKOFF_S_MAX))

    async def _receive(self, position: _Place) -> _Place | None:
        """Apply the next entries of the stream. Returns None if there is a gap before them."""
        for _, entries in await self._reader.xread({READINGS: position.id}, count=20, block=BLOCK_MS) or ():
            for id, fields in entries:
                position = position._replace(id=id.decode())
                with suppress(*_DECODE_ERRORS):
                    if b"number" in fields:
                        if int(fields[b"number"]) != position.number + 1:
                            return None
                        position = position._replace(number=position.number + 1)
                    await self._apply_entry(fields)
        return position

    async def _apply_entry(self, fields: Mapping[bytes, bytes]) -> None:
        """Apply an entry. Our own changes are reapplied if an earlier one of another platform overwrote them here."""
        is_own = fields.get(b"from") == self._id.encode()
        if is_own and not self._received:
            return
        readings, gone = _readings(fields[b"readings"]), _decode(fields.get(b"forgotten", b"[]"), type=list[str])
        if is_own:
            readings = list({reading.name: reading for reading in readings if reading.name in self._received}.values())
            gone = [name for name in gone if name in self._received]
        if readings or gone:
            await self._take(readings, gone)

    async def _load(self) -> _Place:
        """Resynchronise, so that both sides have the newer value of each name. Returns the stream position."""
        pipeline = self._reader.pipeline().xrevrange(READINGS, count=1).hget(STREAM, "number").hgetall(VALUES)
        waiting = {change if isinstance(change, str) else change.name for change in (*self._sending, *self._waiting)}
        self._changed = waiting
        try:
            newest, number, remote = await pipeline.execute()
            local = {value.name: value for value in await self._engine.list(limit=WAITING_MAX)}
        finally:
            self._changed = None
        for key, text in remote.items():
            with suppress(*_DECODE_ERRORS):
                name, (value, at, quality, by) = key.decode(), _decode(text)
                if name not in waiting and (name not in local or local[name].at <= at):
                    current = local.pop(name, None)
                    if current is None or (current.value, current.at) != (value, at):
                        await self._take([msgspec.convert([name, value, at, quality, by], _Shared)])
        self._enqueue([value for value in local.values() if value.name not in waiting], [])
        return _Place(newest[0][0].decode() if newest else "0-0", int(number or 0))

    async def _take(self, readings: Sequence[_Shared], forgotten: Sequence[str] = ()) -> None:
        """Apply readings from Redis without echoing them back."""
        if len(self._received) > 2 * NAMES_MAX:  # forgotten names add up
            self._received.clear()
        self._received.update(forgotten, (reading.name for reading in readings))
        self._is_receiving = True
        try:
            for by, group in groupby(readings, lambda reading: str(reading.by)):
                taken = [Reading(reading.name, reading.value, reading.at, reading.quality) for reading in group]
                await self._engine.set(taken, by)
            await self._engine.forget(forgotten)
        finally:
            self._is_receiving = False

    def _reason(self, error: Exception) -> str:
        reason = (
            "authentication failed; check the password"
            if isinstance(error, AuthenticationError)
            else str(error) or "no response"
        )
        return f"cannot use Redis at {self._name}: {reason}"

    async def close(self) -> None:
        """Disconnect. Queued readings never reach Redis, but the platform keeps its values."""
        self._engine.on_change.remove(self._enqueue)
        pending = set(self._tasks)
        while pending:  # the client swallows a cancellation while it connects
            for task in pending:
                task.cancel()
            _, pending = await asyncio.wait(pending, timeout=CANCEL_S)
        await self._redis.aclose()
        await self._reader.aclose()


def _readings(text: bytes) -> list[_Shared]:
    """Decode readings, skipping invalid ones. An unknown quality would make the engine's snapshot unreadable."""
    with suppress(msgspec.ValidationError):
        return _decode(text, type=list[_Shared])
    valid = []
    for raw in _decode(text, type=list[msgspec.Raw]):
        with suppress(msgspec.ValidationError):
            valid.append(_decode(raw, type=_Shared))
    return valid


def _encode(value: Any) -> str:
    return msgspec.json.encode(value).decode()
