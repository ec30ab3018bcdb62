"""A Redis stream as a target. One script appends the entries and moves the position.

Redis persists and replicates the writes of a script together. If it loses its latest writes, the position moves back
with the entries, and the stage writes them again. Redis does not undo a script that fails, so every check precedes the
first write. Read next: `slots.py`.
"""

import secrets
import time
from collections.abc import Mapping, Sequence

from headworks.connectors.redis.declaration import UNLIMITED
from headworks.connectors.redis.runtime.connection import Command, RedisConnection
from headworks.connectors.redis.runtime.entries import entry_fields
from headworks.connectors.redis.runtime.slots import parse_position, position_text, positions_key
from headworks.errors import Conflict, Error, Refused
from headworks.model.stage.positions import Position
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

CHECK_S = 5.0  # an idle target looks for lost data this often
ARGUMENTS_MAX = 7900  # of one command in Lua
_FENCED, _STREAM_LOST = b"fenced", b"stream lost"
# ARGV: the maximum length; the number of partitions; for each, its name, epoch, old and new position; then for each
# entry, the number of its names and values, followed by them.
_APPEND = """
local stream, hash = KEYS[1], KEYS[2]
local function added()
    if redis.call('EXISTS', stream) == 0 then return 0 end
    local info = redis.call('XINFO', 'STREAM', stream)
    for i = 1, #info, 2 do
        if info[i] == 'entries-added' then return info[i + 1] end
    end
    return 1 -- before Redis 7, only a missing stream is noticed
end
local entries_at = 3 + 4 * tonumber(ARGV[2])
for i = 3, entries_at - 1, 4 do
    local stored = redis.call('HMGET', hash, 'epoch ' .. ARGV[i], 'position ' .. ARGV[i])
    if stored[1] ~= ARGV[i + 1] or (stored[2] or '') ~= ARGV[i + 2] then return 'fenced' end
end
if added() < tonumber(redis.call('HGET', hash, 'added') or 0) then return 'stream lost' end
local at = entries_at
while at <= #ARGV do
    local last = at + tonumber(ARGV[at])
    if ARGV[1] == '' then
        redis.call('XADD', stream, '*', unpack(ARGV, at + 1, last))
    else
        redis.call('XADD', stream, 'MAXLEN', '~', ARGV[1], '*', unpack(ARGV, at + 1, last))
    end
    at = last + 1
end
if at > entries_at then redis.call('HSET', hash, 'added', added()) end
for i = 3, entries_at - 1, 4 do
    if ARGV[i + 3] ~= ARGV[i + 2] then redis.call('HSET', hash, 'position ' .. ARGV[i], ARGV[i + 3]) end
end
return 'written'
"""


class StreamTarget:
    """`Target` for a stream."""

    delay_s = 0.0
    takes_several = True
    throttled_until = 0.0

    def __init__(self, route: Route) -> None:
        self._route = route
        self._redis = RedisConnection(route.target)
        self._hash = positions_key(route.target.name)
        maxlen = route.target.options.get("maxlen", UNLIMITED)
        self._maxlen = "" if maxlen == UNLIMITED else maxlen
        self._epoch = ""
        self._partitions: Sequence[int] = ()
        self._checked_at = 0.0
        self.written: dict[int, Position] = {}

    def open(self, source: str, partitions: Sequence[int]) -> dict[int, Position]:
        """See `Target`. The epoch is random, because a counter would start over after a flush."""
        self._epoch = secrets.token_hex(8)
        self._partitions = list(partitions)
        commands: list[Command] = []
        for number in partitions:
            commands.append(("HSET", self._hash, f"epoch {self._field(number)}", self._epoch))
            commands.append(("HGET", self._hash, f"position {self._field(number)}"))
        results = self._redis.transaction(commands)
        for result in results:
            if isinstance(result, Error):
                raise result
        stored = zip(partitions, results[1::2], strict=True)
        self.written = {number: parse_position(text) for number, text in stored if text}
        self.write([], {})
        return dict(self.written)

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        arguments: list[str | bytes | int] = [self._maxlen, len(self._partitions)]
        for number in self._partitions:
            old = self.written.get(number)
            arguments += [self._field(number), self._epoch, position_text(old), position_text(places.get(number, old))]
        for fields in map(entry_fields, records):
            if len(fields) > ARGUMENTS_MAX:
                raise Refused("the record has too many headers for a stream entry")
            arguments += [len(fields), *fields]
        target = self._route.target
        while (outcome := self._redis.call("EVAL", _APPEND, 2, target.name, self._hash, *arguments)) == _STREAM_LOST:
            self._route.report(
                f"{target.shown} was deleted or evicted, with the records that were delivered to it; "
                "`hw stage replay` delivers them again"
            )
            self._redis.call("HDEL", self._hash, "added")
        if outcome == _FENCED:
            reason = "a newer process of this stage has taken over, or Redis has lost its latest writes"
            raise Conflict(f"cannot write to {target.shown}: {reason}")
        self.written = {**self.written, **places}
        self._checked_at = time.monotonic()

    def tick(self) -> None:
        if time.monotonic() - self._checked_at > CHECK_S:
            self.write([], {})

    def flush(self) -> None:
        """See `Target`. Nothing is buffered."""

    def close(self) -> None:
        self._redis.close()

    def _field(self, partition: int) -> str:
        return f"{partition} {self._route.target_group}"
