"""Change data capture from a PostgreSQL table: a snapshot, and then its changes in commit order.

The target stores the position, and the slot is never confirmed beyond it. A slot that is missing or further ahead
therefore proves a gap. Every gap has the same remedy: a new slot, a truncate marker and a new snapshot.

From PostgreSQL 17 on, standbys keep a copy of the slot. The stream continues on a promoted one if its timeline contains
the position. The server also decodes commits that no standby has yet, so each batch waits for the synchronous ones.

Read next: `capture_catalog.py`, `capture_records.py`, `pgoutput.py`, `streams/truncation.py`.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from typing import NamedTuple

from headworks.errors import Conflict, Error
from headworks.stage import memory
from headworks.stage.capture.capture_catalog import SLOT_PREFIX, CaptureCatalog, CapturedTable, Fingerprint, SlotState
from headworks.stage.capture.capture_records import Event, RecordEncoder
from headworks.stage.capture.pgoutput import Begin, Change, Commit, Keepalive, Message, Relation, Values, parse
from headworks.stage.capture.postgresql_replication import ReplicationConnection
from headworks.stage.databases.database import quoted
from headworks.stage.databases.postgresql_reader import PostgresqlReader
from headworks.stage.databases.table_scan import LazyPositions
from headworks.stage.interface import Backlog, Batch, Position
from headworks.stage.kafka.chain_state import id_of
from headworks.stage.positions.claims import digest
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record
from headworks.unit.topics import Topics

BATCH_RECORDS_MAX, BATCH_BYTES_MAX = 2000, 4 << 20  # a batch ends with the change that reaches a limit
LINGER_S = 0.05  # changes accumulate for this long, so that a busy table does not cause a commit per row
IDLE_BYTES_MAX = 16 << 20  # with more retained WAL, the position of an idle table is advanced
IDLE_FAILOVER_S = 15.0  # the same by time: a standby can copy a slot only once that has advanced
VISIBLE_S = 1.0  # a commit is in the WAL shortly before other sessions see it
SNAPSHOT, NO_SNAPSHOT = 0, -1  # in place of an LSN: the slot has yet to be created
ALTERED = "the table or its publication was altered"


class WalCursor(NamedTuple):
    """The transactions before `lsn` are delivered, and so are `delivered` records of the one that commits there."""

    offset: int
    slot: str
    lsn: int
    delivered: int = 0
    history: str = ""
    fingerprint: Fingerprint = Fingerprint()

    def position(self) -> Position:
        """The stored form."""
        return Position(self.offset, ":".join(map(str, (*self[1:-1], *self.fingerprint))))


def _parse_cursor(position: Position) -> WalCursor:
    try:
        slot, lsn, delivered, history, last, definition, versions, file = position.note.split(":")
        if not (slot.startswith(SLOT_PREFIX) and slot.isidentifier()):
            raise ValueError(slot)
        fingerprint = Fingerprint(int(last), definition, versions, int(file))
        return WalCursor(position.offset, slot, int(lsn), int(delivered), history, fingerprint)
    except ValueError as error:
        hint = "start again with `hw stage replay --from earliest`"
        raise Conflict("cannot resume: the stored position is not one of change capture", hint=hint) from error


class CaptureSource:
    """`Source` for the changes of a table."""

    lost = 0
    _table: CapturedTable  # set by `open`
    _encoder: RecordEncoder  # set by a snapshot, or by the message that precedes the first change

    def __init__(self, route: Route) -> None:
        self._route, self.name, self.warning = route, route.source.name, ""
        self._database = PostgresqlReader(route.source.place)
        self._catalog = CaptureCatalog(self._database, self.name)
        self._connection = ReplicationConnection(route.source.place, route.stopping)
        self._cursor = WalCursor(0, "", SNAPSHOT)  # after the last batch that was built
        self._first: Position | None = None  # the position of a target that has received nothing
        self._slot: SlotState | None = None
        self._advanced_at = time.monotonic()
        self._reset()

    def _reset(self) -> None:
        self._position: Position | None = None  # after the last batch that was handed out
        self._ahead: Batch | None = None
        self._snapshot: Iterator[Batch] | None = None
        self._transaction: Begin | None = None
        self._relation: Relation | None = None  # applies from the next batch on
        self._received = self._confirmed = self._count = 0
        self._is_streaming = self._is_position_due = False
        self._gap = ""  # the reason why the stream cannot continue

    def open(self) -> list[int]:
        """See `Source`. The delivery repeats this every few seconds, which detects DDL and a lagging slot."""
        self._database.connect()
        self._catalog.check_server()
        self._table = self._catalog.describe()
        self._slot, self.warning = self._catalog.slot(self._cursor.slot), ""
        if slot := self._slot:
            self._is_position_due |= slot.retained_bytes > min(IDLE_BYTES_MAX, slot.retained_bytes_max // 4)
            if self._catalog.expects_failover and time.monotonic() > self._advanced_at + IDLE_FAILOVER_S:
                self._is_position_due = True
            if slot.retained_bytes > slot.retained_bytes_max // 2:
                self.warning = (
                    f"the replication slot of {self.name} retains over half of max_slot_wal_keep_size; "
                    "the stage is behind, or a transaction has been open for long"
                )
        if self._is_streaming:
            self._check_table()
        return [0]

    def _check_table(self) -> None:
        if not self._table.continues(self._cursor.fingerprint):
            self._gap = ALTERED
        elif (fingerprint := self._table.fingerprint()) != self._cursor.fingerprint:
            self._cursor, self._is_position_due = self._cursor._replace(fingerprint=fingerprint), True

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        """See `Source`. The target stores the name of the slot before it exists, so a crash cannot orphan it."""
        if known:
            return dict(known)
        lsn = SNAPSHOT if self._route.spec.start == "oldest" else NO_SNAPSHOT
        self._first = WalCursor(0, SLOT_PREFIX + secrets.token_hex(8), lsn).position()
        return {0: self._first}

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        if places[0] != self._position or (self._gap and not self._ahead):
            self._start(places[0], self._gap)
        batch, self._ahead = self._ahead or self._next_batch(wait_s), None
        if batch is None:
            return []
        self._position = batch.following
        return [batch]

    def _start(self, position: Position, gap: str) -> None:
        self._reset()
        self._check_target()
        cursor = self._cursor = _parse_cursor(position)
        history = digest(self._connection.reconnect())
        self._catalog.release(cursor.slot)
        self.open()
        if cursor.lsn > SNAPSHOT and not (gap := gap or self._find_gap(history)):
            if self._catalog.has_failover_slots and self._slot and not self._slot.is_failover:
                self._connection.enable_failover(cursor.slot)
            self._cursor = cursor._replace(history=history)
            self._is_position_due |= history != cursor.history
            self._stream()
        else:
            if gap:
                self._route.report(f"{self.name} is copied again because {gap}; intermediate changes may be missing")
            self._snapshot = self._copy(history)
        self._position = position

    def _check_target(self) -> None:
        if (target := self._route.target).in_kafka:
            with self._route.client(target) as client:
                if id_of(client, target.name)[1] > 1:
                    message = f"cannot capture {self.name} into {target.name}: several partitions lose the commit order"
                    raise Conflict(message, hint="use a topic with one partition")

    def _find_gap(self, history: str) -> str:
        cursor, slot = self._cursor, self._slot
        is_continued = history == cursor.history or (slot and slot.is_failover and self._is_in_earlier_history(cursor))
        if not is_continued or (slot and slot.server_lsn < cursor.lsn):
            return "the database has failed over or was restored"
        if slot is None:
            return "its replication slot exceeded max_slot_wal_keep_size, was dropped, or was lost in a restore"
        if slot.confirmed_lsn > cursor.lsn:
            return "its replication slot is ahead of the target, which may have been restored"
        return "" if self._table.continues(cursor.fingerprint) else ALTERED

    def _is_in_earlier_history(self, cursor: WalCursor) -> bool:
        """Whether the server has inherited all WAL that the target has received."""
        ends = {digest(history): lsn for history, lsn in self._connection.earlier_histories().items()}
        needed_lsn = cursor.lsn + 1 if cursor.delivered else cursor.lsn  # a commit record starts there
        return needed_lsn <= ends.get(cursor.history, 0)

    def _next_batch(self, wait_s: float) -> Batch | None:
        try:
            if batch := self._read_batch(wait_s):
                self._advanced_at = time.monotonic()
                if self._catalog.expects_failover:
                    self._catalog.await_standbys()
            return batch
        except Error:
            self.close()  # rows were consumed, so only the stored position is valid
            raise

    def _read_batch(self, wait_s: float) -> Batch | None:
        if self._snapshot is not None:
            if batch := next(self._snapshot, None):
                return batch
            self._snapshot = None
            self._stream()
        return self._changes(wait_s)

    def _batch(self, events: Sequence[Event], lsn: int, delivered: int = 0) -> Batch:
        start = self._cursor

        def after(count: int) -> Position:
            *_, event_lsn, number = events[count - 1]
            return start._replace(offset=start.offset + count, lsn=event_lsn, delivered=number).position()

        if events and events[-1][0] is None:
            self._report_compaction()
        records = self._encoder.records(events, start.offset) if events else []
        self._cursor = start._replace(offset=start.offset + len(events), lsn=lsn, delivered=delivered)
        return Batch(0, records, LazyPositions(after, range(1, len(events) + 1)), self._cursor.position())

    def _report_compaction(self) -> None:
        target = self._route.target
        if target.kind == "topic" and (topic := Topics().specs.get(target.name)) and topic.compact:
            self._route.report(f"the compacted topic {target.name} may keep rows that {self.name} no longer has")

    # --- the snapshot

    def _copy(self, history: str) -> Iterator[Batch]:
        """Create the slot and read the table as of its start. Only the last batch has a position in the WAL."""
        before, fact = self._cursor, f"capture:{digest(self._route.target_group)}"
        self._catalog.make_room([before.slot, memory.recall(fact)])  # a replay replaces the name in the position
        memory.remember(fact, before.slot)
        table = self._table = self._catalog.publish()
        if table.omitted:
            self._route.report(f"the generated columns of {self.name} are not captured: {', '.join(table.omitted)}")
        lsn = self._connection.create_slot(before.slot, failover=self._catalog.has_failover_slots)
        now_ms = int(time.time() * 1000)
        self._cursor = before._replace(history=history, fingerprint=table.fingerprint())
        self._encoder = RecordEncoder(table.columns, table.key, self._catalog.to_json)
        events, size_bytes = list[Event](), 0
        if before.lsn != NO_SNAPSHOT:
            self._connection.run(f"{table.query} limit 0")  # a missing privilege must not empty the replica
            if before.position() != self._first:
                yield self._batch([(None, True, now_ms, SNAPSHOT, 0)], SNAPSHOT)
            for row in self._connection.rows(table.query):
                events.append((row, False, now_ms, SNAPSHOT, 0))
                size_bytes += sum(map(len, filter(None, row)))
                if len(events) >= BATCH_RECORDS_MAX or size_bytes >= BATCH_BYTES_MAX:
                    yield self._batch(events, SNAPSHOT)
                    events, size_bytes = [], 0
        self._connection.run("commit")
        yield self._batch(events, lsn)

    def newest(self, count: int) -> list[Record]:
        """See `Previewable`. Returns the rows with the highest keys, and creates no slot or publication."""
        table, now_ms = self._table, int(time.time() * 1000)
        order = ", ".join(f"{quoted(name)} desc" for name in table.key)
        with closing(ReplicationConnection(self._route.source.place, self._route.stopping)) as connection:
            connection.reconnect()
            rows = connection.run(f"{table.query} order by {order} limit {count}")
        encoder = RecordEncoder(table.columns, table.key, self._catalog.to_json)
        return encoder.records([(row, False, now_ms, SNAPSHOT, 0) for row in reversed(rows)], 0)

    # --- the stream

    def _stream(self) -> None:
        self._connection.start(self._cursor.slot, self._table.publication, self._cursor.lsn)
        self._received, self._is_streaming = self._cursor.lsn, True
        self._confirmed = self._cursor.lsn - 1  # a buffering target may still have a position of the previous slot

    def _changes(self, wait_s: float) -> Batch | None:
        events = list[Event]()
        if not self._receive(events) and wait_s and (events or self._connection.wait(wait_s)):
            time.sleep(LINGER_S)
            self._receive(events)
        if self._transaction is not None:
            return self._batch(events, *events[-1][3:]) if events else None
        if not (events or self._is_position_due):
            return None
        self._is_position_due = False
        batch = self._batch(events, self._received, self._cursor.delivered * (self._received == self._cursor.lsn))
        return batch if batch.following != self._position else None

    def _receive(self, events: list[Event]) -> bool:
        """Add the changes that have arrived. Returns whether the batch must end."""
        if self._relation is not None:
            self._adopt(self._relation)
        if self._gap:
            return True
        size_bytes = 0
        for data in self._connection.messages():
            size_bytes += len(data)
            if type(message := parse(data)) is Change:
                old, new = message
                if old and new and self._encoder.key_of(old) != self._encoder.key_of(new):
                    self._add(events, old, True)
                self._add(events, new or old, new is None)
                if not (old or new):
                    return True
            elif message is not None:
                self._handle(message)
                if self._gap or self._relation:
                    return True
            if len(events) >= BATCH_RECORDS_MAX or size_bytes >= BATCH_BYTES_MAX:
                return True
        return False

    def _add(self, events: list[Event], row: Values | None, is_deleted: bool) -> None:
        """The server repeats a partly delivered transaction from its start."""
        if self._transaction is None:
            raise Conflict(f"cannot capture {self.name}: the server sent a change outside a transaction")
        lsn, time_ms = self._transaction
        self._count += 1
        if lsn != self._cursor.lsn or self._count > self._cursor.delivered:
            events.append((row, is_deleted, time_ms, lsn, self._count))

    def _handle(self, message: Message) -> None:
        if isinstance(message, Begin):
            self._transaction, self._count = message, 0
        elif isinstance(message, Commit):
            self._transaction, self._received = None, message.lsn
        elif isinstance(message, Keepalive):
            if self._transaction is None:
                self._received = max(self._received, message.lsn)
            if message.wants_reply:
                self._connection.send_status(self._received)
        elif isinstance(message, Relation):
            self._relation = message
        else:
            self._gap = "its replica identity was changed"

    def _adopt(self, relation: Relation) -> None:
        """The stream has the columns as of each change, and the catalog has their types."""
        self._relation = None
        for delay_s in (0.0, VISIBLE_S):
            time.sleep(delay_s)
            table = self._table = self._catalog.describe()
            self._check_table()
            known = {(column.name, column.type_oid): column for column in table.columns}
            if not self._gap and relation.oid == table.oid and known.keys() >= set(relation.columns):
                columns = [known[column] for column in relation.columns]
                self._encoder = RecordEncoder(columns, table.key, self._catalog.to_json)
                return
        self._gap = ALTERED

    def acknowledge(self, places: Mapping[int, Position]) -> None:
        """See `Acknowledging`. It only releases WAL, so delivery remains exactly-once."""
        if self._is_streaming and places:
            stored = _parse_cursor(places[0])
            if stored.history == self._cursor.history and self._confirmed < stored.lsn <= self._cursor.lsn:
                self._connection.send_status(max(self._received, stored.lsn), stored.lsn)
                self._confirmed = stored.lsn

    def keep(self, places: Mapping[int, Position]) -> None:
        """See `Source`. Sends a heartbeat, which `every` needs during its pauses."""
        if self._is_streaming:
            self._connection.send_status(self._received)

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        has_records = self.backlog(places).records > 0 or self._transaction is not None
        return {0: has_records or bool(self._gap) or self._received < (self._slot.server_lsn if self._slot else 1)}

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        """See `Source`. The WAL cannot be counted without reading it, so this covers only the next batch."""
        if self._position is not None:
            self._ahead = self._ahead or self._next_batch(0.0)
        records = self._ahead.records if self._ahead else []
        return Backlog(len(records), records[0].timestamp_ms / 1000 if records else 0.0)

    def close(self) -> None:
        self._reset()
        self._connection.close()
        self._database.close()
