"""The per-key state of a delivery: a map in memory, and its changelog in a compacted topic.

Changes are written in the transaction of the output and the position, so all three always agree, and the state is
backed up and replicated like any topic. Each such transaction ends with a checkpoint, by which a later run notices that
the position was rewound, or that part of the changelog was deleted.

Read next: `stateful.py`; docs/contributors/formats/stage-state.md.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress

import msgspec

from headworks.connector_api.claims import digest
from headworks.errors import Conflict
from headworks.model.stage.positions import Position
from headworks.stage import memory
from headworks.stage.kafka.fetch_buffer import read_until
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.client.topic_lookup import has_topic
from headworks.streams.client.topics import create
from headworks.streams.log.record_batch import Record

ENTRY_BYTES = 130  # Python's overhead for each key
_ENTRY, _READING = b"k", b"l"  # the prefixes of changelog keys
_CHECKPOINT = b"checkpoint"  # the only other key
_CONFIGS = {
    "cleanup.policy": "compact",
    "segment.bytes": str(16 << 20),  # the active segment is not compacted
    "segment.ms": str(86_400_000),
    "max.message.bytes": str(4 << 20),  # an input and an output
}


class Checkpoint(msgspec.Struct, frozen=True, omit_defaults=True):
    """The number of keys and the source's positions at the last change. `kind` identifies the format of the values."""

    kind: str
    keys: int
    positions: dict[int, Position]
    readings: int = 0


class Entries:
    """A map whose changes are visible at once, and are undone unless `commit` follows. Not thread-safe."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self.entries = dict[bytes, bytes]()  # read-only for callers
        self._undo = dict[bytes, bytes | None]()

    def put(self, key: bytes, value: bytes | None) -> None:
        """Set a value, or delete it with None."""
        old = self.entries.get(key)
        if value == old:
            return
        self._undo.setdefault(key, old)
        if old is not None:
            self.size_bytes -= ENTRY_BYTES + len(key) + len(old)
        if value is None:
            del self.entries[key]
        else:
            self.size_bytes += ENTRY_BYTES + len(key) + len(value)
            self.entries[key] = value

    def clear(self) -> None:
        """Delete all values."""
        for key in list(self.entries):
            self.put(key, None)

    @property
    def has_changes(self) -> bool:
        """Whether there is anything to commit."""
        return bool(self._undo)

    def changes(self, prefix: bytes, time_ms: int) -> list[Record]:
        """A record for each uncommitted change."""
        value_of = self.entries.get
        return [Record(prefix + key, value_of(key), (), time_ms) for key in self._undo]

    def commit(self) -> None:
        """The changelog has the changes."""
        self._undo.clear()

    def rollback(self) -> None:
        """Undo the uncommitted changes."""
        for key, value in list(self._undo.items()):
            self.put(key, value)
        self._undo.clear()


class StateStore(Entries):
    """The entries of the keys. `readings` has those of `latest`, and is committed and rolled back with them."""

    def __init__(self, kind: str, former_kinds: Collection[str] = ()) -> None:
        super().__init__()
        self.kind = kind
        self.valid_kinds = {kind, *former_kinds}  # of the checkpoints that it can continue from
        self.readings = Entries()
        self.is_checkpoint_due = False  # even if no entry has changed

    @property
    def has_changes(self) -> bool:
        return bool(self._undo) or self.readings.has_changes or self.is_checkpoint_due

    def changelog(self, positions: Mapping[int, Position], time_ms: int) -> list[Record]:
        """The records that store the uncommitted changes."""
        records = self.changes(_ENTRY, time_ms) + self.readings.changes(_READING, time_ms)
        checkpoint = Checkpoint(self.kind, len(self.entries), dict(positions), len(self.readings.entries))
        return [*records, Record(_CHECKPOINT, msgspec.json.encode(checkpoint), (), time_ms)]

    def matches(self, checkpoint: Checkpoint | None, positions: Mapping[int, Position]) -> bool:
        """Whether a checkpoint has the current number of keys, and is for the topic of these positions."""
        if checkpoint is None or not self._has_sizes_of(checkpoint):
            return False
        return {at.note for at in checkpoint.positions.values()} == {at.note for at in positions.values()}

    def commit(self) -> None:
        super().commit()
        self.readings.commit()
        self.is_checkpoint_due = False

    def rollback(self) -> None:
        super().rollback()
        self.readings.rollback()
        self.is_checkpoint_due = False

    def load(self, client: KafkaClient, topic: str, report: Callable[[str], None]) -> Checkpoint | None:
        """Read the changelog, after its previous writer was fenced. Reports an incident if it is incomplete."""
        self.entries = {}
        self.size_bytes = 0
        self.readings = Entries()
        checkpoint = None
        for record in _changelog_records(client, topic):
            if record.key == _CHECKPOINT:
                with suppress(msgspec.DecodeError):
                    checkpoint = msgspec.json.decode(record.value or b"", type=Checkpoint)
            elif record.key is not None and record.key.startswith(_ENTRY):
                self.put(record.key[1:], record.value)
                self.commit()
            elif record.key is not None and record.key.startswith(_READING):
                self.readings.put(record.key[1:], record.value)
                self.commit()
        self.commit()
        if self._is_incomplete(checkpoint, topic):
            report(f"the state in {topic} was deleted or changed, so the next result of some keys may be wrong")
        return checkpoint

    def _is_incomplete(self, checkpoint: Checkpoint | None, topic: str) -> bool:
        if checkpoint is None:
            return _had_checkpoint(topic)
        return not self._has_sizes_of(checkpoint)

    def _has_sizes_of(self, checkpoint: Checkpoint) -> bool:
        return (len(self.entries), len(self.readings.entries)) == (checkpoint.keys, checkpoint.readings)


def remember_changelog(topic: str) -> None:
    """Record in the home that the topic has a checkpoint, so that its loss is noticed."""
    memory.remember(_fact(topic), "written")


def _had_checkpoint(topic: str) -> bool:
    return bool(memory.recall(_fact(topic)))


def _fact(topic: str) -> str:
    return f"state:{digest(topic)}"


def _changelog_records(client: KafkaClient, topic: str) -> Iterator[Record]:
    if not has_topic(client, topic):
        with suppress(Conflict):
            create(client, topic, 1, _CONFIGS)
    elif client.topic_configs(topic).get("cleanup.policy") != "compact":  # deleted, and recreated by a write
        client.change_configs(topic, _CONFIGS)
    start, end = (client.offsets([(topic, 0)], edge)[topic, 0] for edge in (START, END))
    return read_until(client, topic, {0: start}, {0: end})
