"""The transaction state machine: records in several partitions and group offsets, committed atomically. Pure.

                       ┌──────────── add ───────────┐
    EMPTY ── add ──► ONGOING ── end ──► PREPARE_COMMIT ── finish ──► COMPLETE_COMMIT ── add ──► ONGOING
                                  └───► PREPARE_ABORT  ── finish ──► COMPLETE_ABORT  ── add ──► ONGOING

PREPARE is the commit point: once it is durable, the markers will be written despite any crash. Each `init` bumps the
epoch and fences producers with an older one. A transaction that exceeds its timeout is aborted, but its producer may
continue with a new epoch; `last_epoch` distinguishes it from a zombie.

Time is an argument, and is wall-clock time because it is persisted. Errors are Kafka error codes.
`broker/transaction_coordinator.py` drives this state machine, stores it and writes the markers.
"""

from enum import Enum
from typing import NamedTuple

from msgspec import Struct, field

from headworks.streams.protocol import error_codes

EPOCH_MAX = 2**15 - 2  # reserves one epoch to fence the last owner of a producer id
TIMEOUT_MS_MAX = 15 * 60 * 1000


class TransactionState(Enum):
    """Transaction states, with Kafka's numbering."""

    EMPTY = 0
    ONGOING = 1
    PREPARE_COMMIT = 2
    PREPARE_ABORT = 3
    COMPLETE_COMMIT = 4
    COMPLETE_ABORT = 5


PREPARED = {
    TransactionState.PREPARE_COMMIT: TransactionState.COMPLETE_COMMIT,
    TransactionState.PREPARE_ABORT: TransactionState.COMPLETE_ABORT,
}


class PendingOffset(NamedTuple):
    """A group offset that takes effect when the transaction commits."""

    offset: int
    metadata: str
    leader_epoch: int = -1


class Transaction(Struct):
    """The state of one transactional id."""

    name: str
    producer_id: int = -1
    epoch: int = -1
    last_epoch: int = -1
    timeout_ms: int = 0
    stage: TransactionState = TransactionState.EMPTY
    partitions: set[tuple[str, int]] = field(default_factory=set)
    positions: dict[tuple[str, str, int], PendingOffset] = field(default_factory=dict)  # by group, topic, partition
    changed_ms: int = 0
    started_ms: int = -1
    # For one-phase commits, which leave `stage` EMPTY: see `broker/one_phase_commit.py`.
    firsts: dict[tuple[str, int], int] = field(default_factory=dict)  # where committed records begin, by partition
    moved: dict[tuple[str, str, int], PendingOffset] = field(default_factory=dict)  # committed, perhaps not synced
    is_committing: bool = False  # not stored

    @property
    def is_ending(self) -> bool:
        """Whether a commit or abort is in progress, which blocks other requests."""
        return self.is_committing or self.stage in PREPARED

    def may_init(self, producer_id: int, epoch: int, timeout_ms: int) -> int:
        """Whether a producer may take over this id (no producer id), or continue with it after an error (KIP-360)."""
        if not 0 < timeout_ms <= TIMEOUT_MS_MAX:
            return error_codes.INVALID_TRANSACTION_TIMEOUT
        is_known = self.producer_id >= 0  # an expired id starts over, even for a client with an old producer id
        if (
            is_known
            and producer_id >= 0
            and (producer_id != self.producer_id or epoch not in {self.epoch, self.last_epoch})
        ):
            return error_codes.PRODUCER_FENCED
        return error_codes.CONCURRENT_TRANSACTIONS if self.is_ending else error_codes.NONE

    def init(self, producer_id: int, epoch: int, timeout_ms: int, now_ms: int) -> bool:
        """Bump the epoch, or return False if `renew` is needed instead. No transaction may be open."""
        assert self.stage is not TransactionState.ONGOING and self.stage not in PREPARED, (
            "the previous transaction must be completed first"
        )
        self.timeout_ms, self.changed_ms, self.stage, self.firsts = timeout_ms, now_ms, TransactionState.EMPTY, {}
        is_previous_epoch = epoch == self.last_epoch and epoch != self.epoch
        if producer_id >= 0 and is_previous_epoch and self.epoch <= EPOCH_MAX:
            return True  # a retry: the producer missed the response with this epoch
        if self.epoch >= EPOCH_MAX or self.producer_id < 0:
            return False
        self.last_epoch = epoch if producer_id >= 0 else -1
        self.epoch += 1
        return True

    def renew(self, producer_id: int) -> None:
        """Switch to a new producer id."""
        self.producer_id, self.epoch, self.last_epoch = producer_id, 0, -1

    def owned(self, producer_id: int, epoch: int) -> int:
        """Return an error code unless this producer owns the transaction."""
        if producer_id != self.producer_id:
            return error_codes.INVALID_PRODUCER_ID_MAPPING
        return error_codes.NONE if epoch == self.epoch else error_codes.PRODUCER_FENCED

    def has_fenced(self, producer_id: int, epoch: int) -> bool:
        """Whether a newer producer has fenced this one. A producer that merely timed out is not fenced."""
        return producer_id == self.producer_id and epoch < self.epoch and epoch != self.last_epoch

    def may_add(self, producer_id: int, epoch: int) -> int:
        """Whether this producer may continue with, or begin, a transaction."""
        error = self.owned(producer_id, epoch)
        return error or (error_codes.CONCURRENT_TRANSACTIONS if self.is_ending else error_codes.NONE)

    def may_commit(self, producer_id: int, epoch: int) -> int:
        """Whether this producer may commit in one phase."""
        is_open = self.stage is TransactionState.ONGOING
        return self.may_add(producer_id, epoch) or (error_codes.INVALID_TXN_STATE if is_open else error_codes.NONE)

    def has_committed(self, partition: tuple[str, int], epoch: int, first_offset: int) -> bool:
        """Whether an open transaction in a partition that the current one does not include was committed."""
        is_last = self.stage is TransactionState.COMPLETE_COMMIT and epoch == self.epoch
        return is_last or self.firsts.get(partition) == first_offset

    def begin(self, now_ms: int) -> None:
        """Record activity, and begin the transaction unless it is ongoing."""
        if self.stage is not TransactionState.ONGOING:
            self.stage, self.started_ms = TransactionState.ONGOING, now_ms
        self.changed_ms = now_ms

    def end(self, producer_id: int, epoch: int, *, commit: bool) -> tuple[int, bool]:
        """Return an error code, and whether the transaction must be ended now. A repeated request succeeds."""
        error = self.owned(producer_id, epoch)
        if error:
            return error, False
        if self.stage is TransactionState.ONGOING:
            return error_codes.NONE, True
        outcome = TransactionState.COMPLETE_COMMIT if commit else TransactionState.COMPLETE_ABORT
        if self.stage is outcome:
            return error_codes.NONE, False
        if PREPARED.get(self.stage) is outcome:
            return error_codes.CONCURRENT_TRANSACTIONS, False
        return error_codes.INVALID_TXN_STATE, False

    def decide(self, now_ms: int, *, commit: bool) -> None:
        """Fix the outcome irrevocably."""
        assert self.stage is TransactionState.ONGOING, self.stage
        self.stage = TransactionState.PREPARE_COMMIT if commit else TransactionState.PREPARE_ABORT
        self.changed_ms = now_ms

    def fence(self, *, may_return: bool) -> None:
        """Fence the producer of the open transaction.

        With `may_return`, it has no successor and may recover through `init`, which renews its id if no epoch is left.
        """
        self.last_epoch = self.epoch if may_return else -1
        self.epoch += 1

    def finish(self, now_ms: int) -> None:
        """Complete the transaction, once all markers are written."""
        self.stage, self.changed_ms, self.started_ms = PREPARED[self.stage], now_ms, -1
        self.partitions.clear()
        self.positions.clear()

    def due_ms(self) -> int | None:
        """The time at which the open transaction times out, if there is one."""
        return self.started_ms + self.timeout_ms if self.stage is TransactionState.ONGOING else None
