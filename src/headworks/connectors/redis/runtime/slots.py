"""The positions of the stages that write to a stream, in the hash `hw:positions:{STREAM}`.

claim SLOT                 see `connector_api/claims.py`
position PARTITION SLOT    the offset, a space, and the note
epoch PARTITION SLOT       replaced by each process of the stage, which fences the previous ones
added                      the stream's `entries-added` after the latest write of any stage
"""

from headworks.connector_api.claims import Slot
from headworks.connectors.redis.runtime.connection import RedisConnection, pairs
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import stage_of_group
from headworks.stage.route import Route

_SWAP_CLAIM = """
if (redis.call('HGET', KEYS[1], ARGV[1]) or '') ~= ARGV[2] then return 0 end
redis.call('HSET', KEYS[1], ARGV[1], ARGV[3])
return 1
"""


def positions_key(stream: str) -> str:
    """The key of the hash."""
    return f"hw:positions:{{{stream}}}"


def position_text(position: Position | None) -> str:
    """The stored form; empty for no position."""
    return "" if position is None else f"{position.offset} {position.note}"


def parse_position(text: bytes) -> Position:
    """The inverse of `position_text`."""
    offset, _, note = text.decode().partition(" ")
    return Position(int(offset), note)


class RedisSlots:
    """`SlotStore` for a stream."""

    def __init__(self, route: Route) -> None:
        self._redis = RedisConnection(route.target)
        self._hash = positions_key(route.target.name)
        self._default_key = route.target_group

    def open(self, partitions: int) -> None:
        """See `SlotStore`. The first claim creates the hash."""

    def open_existing(self) -> bool:
        return bool(self._redis.call("EXISTS", self._hash))

    def list_keys(self) -> list[str]:
        prefix = f"claim {stage_of_group(self._default_key)}.to."
        fields = (field.decode() for field in self._redis.call("HKEYS", self._hash))
        return sorted(field.removeprefix("claim ") for field in fields if field.startswith(prefix))

    def key_with(self, tag: str) -> str:
        return self._default_key + tag

    def read(self, key: str) -> Slot:
        fields = {name.decode(): value for name, value in pairs(self._redis.call("HGETALL", self._hash))}
        positions = {}
        for name, value in fields.items():
            match name.split(" ", 2):
                case ["position", partition, slot] if slot == key:
                    positions[int(partition)] = parse_position(value)
        return Slot(key, fields.get(f"claim {key}", b"").decode(), positions)

    def swap_claim(self, key: str, expected: str, text: str) -> bool:
        return bool(self._redis.call("EVAL", _SWAP_CLAIM, 1, self._hash, f"claim {key}", expected, text))

    def close(self) -> None:
        self._redis.close()
