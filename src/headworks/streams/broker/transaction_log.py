"""Persists the state of all transactional ids in `__transaction_state`.

The latest record of an id holds its complete state. If that record is corrupt, only its producer must reinitialize.
Written by `transaction_coordinator.py` and `one_phase_commit.py`, in the format of `coordinator/stored_records.py`.
"""

import sys
from collections.abc import Callable, Sequence

from headworks.streams.broker.coordinator import stored_records
from headworks.streams.broker.coordinator.transaction import Transaction
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.known_damage import read_with_damage

TOPIC = "__transaction_state"
CONFIGS = {"cleanup.policy": "compact", "segment.bytes": str(16 * 1024 * 1024)}
SYNC_LATE_MS = 100  # how long a record without waiters may wait to share another sync


class TransactionLog:
    """The stored transactions. `known` is keyed by transactional id."""

    def __init__(self, log: Log, loop: EventLoop) -> None:
        self._log, self._loop = log, loop
        self.known: dict[str, Transaction] = {}
        self._partition: Partition | None = None  # set by the first write
        self._will_sync = False

    def load(self) -> None:
        """Load the stored transactions, dropping those whose latest record is corrupt."""
        if TOPIC not in self._log.topics:
            return
        partition, damaged = self._log.partition(TOPIC), set[str]()
        assert isinstance(partition, Partition)
        for record in read_with_damage(partition.segments, partition.damage):
            if isinstance(record, bytes):
                damaged |= {name for name in self.known if stored_records.transaction_key(name) in record}
                continue
            name = stored_records.transaction_name(record.key or b"")
            if name is None:
                continue
            damaged.discard(name)
            self.known.pop(name, None)
            if record.value is not None:
                self.known[name] = stored_records.read_transaction(name, record.value)
        for name in damaged:
            del self.known[name]
            print(
                f"the state of transaction {name!r} is corrupt; its producer must reinitialize",
                file=sys.stderr,
                flush=True,
            )

    def write(
        self,
        transaction: Transaction,
        then: Callable[[], None] | None,
        *,
        forget: bool = False,
        after: Sequence[Partition] = (),
    ) -> None:
        """Persist a transaction, and call `then` once it is durable.

        Without `then`, the record can share a later sync. For `after`, see `Partition.write`.
        """
        now_ms = self._loop.wall_ms()
        if TOPIC not in self._log.topics:
            self._log.create(TOPIC, configs=CONFIGS, internal=True, now_ms=now_ms)
        value = None if forget else stored_records.transaction_value(transaction)
        partition = self._log.partition(TOPIC)
        assert isinstance(partition, Partition)
        self._partition = partition
        record = Record(stored_records.transaction_key(transaction.name), value, (), now_ms)
        written = partition.write([record], now_ms=now_ms, coordinator=True, sync=then is not None, after=after)
        if then is not None:
            partition.when(written.last_offset + 1, then)
        elif not self._will_sync:
            self._will_sync = True
            self._loop.at(self._loop.now_ms() + SYNC_LATE_MS, self._sync_late)

    def _sync_late(self) -> None:
        self._will_sync = False
        self.when_synced(lambda: None)

    def when_synced(self, on_done: Callable[[], None]) -> None:
        """Call `on_done` once all writes so far are durable."""
        if self._partition is None:
            on_done()
        else:
            self._partition.when_synced(on_done)
