"""Change data capture from PostgreSQL tables through one slot: a snapshot, and then their changes in commit order.

The target stores the position, and the slot is never confirmed beyond it. A slot that is missing or further ahead
therefore proves a gap. Every gap has the same remedy: a new slot, and a new snapshot of all tables.

From PostgreSQL 17 on, standbys keep a copy of the slot. The stream continues on a promoted one if its timeline contains
the position. The server also decodes commits that no standby has yet, so each batch waits for the synchronous ones.

Read next: `capture_catalog.py`, `capture_records.py`, `pgoutput.py`, `records/captured_changes.py`.
"""

import re
import secrets
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from typing import NamedTuple

from headworks.connector_api.claims import digest
from headworks.connector_api.table_targets import is_table_pattern
from headworks.connectors.postgresql.declaration import table_names
from headworks.connectors.postgresql.runtime.capture_catalog import SLOT_PREFIX, CaptureCatalog, SlotState
from headworks.connectors.postgresql.runtime.capture_records import Event, RecordEncoder, as_last, records_of
from headworks.connectors.postgresql.runtime.captured_tables import CapturedColumn, CapturedTable, CapturedTables
from headworks.connectors.postgresql.runtime.pgoutput import (
    Begin,
    Change,
    Commit,
    Keepalive,
    Message,
    Relation,
    Truncate,
    Values,
    parse,
)
from headworks.connectors.postgresql.runtime.reader import PostgresqlReader
from headworks.connectors.postgresql.runtime.replication import ReplicationConnection
from headworks.connectors.postgresql.runtime.type_watch import TypeWatch
from headworks.errors import Conflict, Error, Unavailable
from headworks.model.stage.home import plain_location
from headworks.model.stage.positions import Position
from headworks.records.captured_changes import Operation
from headworks.stage import memory
from headworks.stage.databases.database import quoted
from headworks.stage.databases.table_scan import LazyPositions
from headworks.stage.interface import Backlog, Batch
from headworks.stage.route import Route
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record
from headworks.unit.topics import Topics

BATCH_RECORDS_MAX, BATCH_BYTES_MAX = 2000, 4 << 20  # a batch ends with the change that reaches a limit
LINGER_S = 0.05  # changes accumulate for this long, so that a busy table does not cause a commit per row
IDLE_BYTES_MAX = 16 << 20  # with more retained WAL, the position of an idle table is advanced
IDLE_FAILOVER_S = 15.0  # the same by time: a standby can copy a slot only once that has advanced
VISIBLE_S = 1.0  # a commit is in the WAL shortly before other sessions see it
SNAPSHOT, NO_SNAPSHOT = 0, -1  # in place of an LSN: the slot has yet to be created
ALTERED = "a table, its partitions or its publication were altered"
_FINGERPRINT = re.compile(r"(set|\d+):\w*:[\w+/=]*:\d+")


class WalCursor(NamedTuple):
    """The transactions before `lsn` are delivered, and so are `delivered` records of the one that commits there."""

    offset: int
    slot: str
    lsn: int
    delivered: int = 0
    history: str = ""
    fingerprint: str = "0:::0"  # see `CapturedTables`

    def position(self) -> Position:
        """The stored form."""
        return Position(self.offset, ":".join(map(str, self[1:])))


def _parse_cursor(position: Position) -> WalCursor:
    try:
        slot, lsn, delivered, history, fingerprint = position.note.split(":", 4)
        if not (slot.startswith(SLOT_PREFIX) and slot.isidentifier() and _FINGERPRINT.fullmatch(fingerprint)):
            raise ValueError(slot)
        return WalCursor(position.offset, slot, int(lsn), int(delivered), history, fingerprint)
    except ValueError as error:
        hint = "start again with `hw stage replay --from earliest`"
        raise Conflict("cannot resume: the stored position is not one of change capture", hint=hint) from error


class CaptureSource:
    """`Source` for the changes of tables."""

    lost = 0
    _captured: CapturedTables  # set by `open`

    def __init__(self, route: Route) -> None:
        self._route, self.name, self.warning = route, route.source.name, ""
        self._database = PostgresqlReader(route.source.place)
        self._catalog = CaptureCatalog(self._database, route.source)
        self._types = TypeWatch(self._database, route)
        self._subject = self._catalog.subject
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
        self._encoders: dict[int, RecordEncoder] = {}  # by relation, from the message that precedes its first change
        self._is_described = False  # the catalog was read during the current `_receive`
        self._received = self._confirmed = self._count = 0
        self._is_streaming = self._is_position_due = False
        self._gap = ""  # the reason why the stream cannot continue

    def open(self) -> list[int]:
        """See `Source`. The delivery repeats this every few seconds, which detects DDL and a lagging slot."""
        self._database.connect()
        self._catalog.check_server()
        self._captured = self._catalog.describe()
        self._slot, self.warning = self._catalog.slot(self._cursor.slot), ""
        if slot := self._slot:
            self._is_position_due |= slot.retained_bytes > min(IDLE_BYTES_MAX, slot.retained_bytes_max // 4)
            if self._catalog.expects_failover and time.monotonic() > self._advanced_at + IDLE_FAILOVER_S:
                self._is_position_due = True
            if slot.retained_bytes > slot.retained_bytes_max // 2:
                self.warning = (
                    f"the replication slot of {self._subject} retains over half of max_slot_wal_keep_size; "
                    "the stage is behind, or a transaction has been open for long"
                )
        if self._is_streaming:
            self._check_tables()
            if not self._gap:
                self._types.check(self._captured, self._cursor.slot)
                self.warning = self._catalog.prepare_partitions(self._captured) or self.warning
        return [0]

    def _check_tables(self) -> None:
        if not self._captured.continues(self._cursor.fingerprint):
            self._gap = ALTERED
        elif (fingerprint := self._captured.fingerprint()) != self._cursor.fingerprint:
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
        self._connection.close()
        history = digest(self._connection.reconnect()) if cursor.lsn > SNAPSHOT else ""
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
                effect = "intermediate changes may be missing"
                self._route.report(f"{self._subject} is copied again because {gap}; {effect}")
            self._connection.close()  # a stage without a slot must not occupy a WAL sender
            self._snapshot = self._copy()
        self._position = position

    def _check_target(self) -> None:
        if (target := self._route.target).in_kafka:
            with self._route.client(target) as client:
                if id_of(client, target.name)[1] > 1:
                    message = f"cannot capture {self.name} into {target.name}: several partitions lose the commit order"
                    raise Conflict(message, hint="use a topic with one partition")
        elif is_table_pattern(target.name):
            if not self._captured.is_list:
                raise Conflict(f"cannot capture {self.name} into `table=*`", hint=f"write `tables={self.name}`")
            schema = target.name.rpartition(".")[0] or "public"
            is_captured = any(entry.startswith(f"{schema}.") for entry in table_names(self._subject))
            if is_captured and plain_location(target) == plain_location(self._route.source):
                raise Conflict(f"cannot capture {self._subject} into itself", hint="use another schema or database")

    def _find_gap(self, history: str) -> str:
        cursor, slot = self._cursor, self._slot
        is_continued = history == cursor.history or (slot and slot.is_failover and self._is_in_earlier_history(cursor))
        if not is_continued or (slot and slot.server_lsn < cursor.lsn):
            return "the database has failed over or was restored"
        if slot is None:
            return "its replication slot exceeded max_slot_wal_keep_size, was dropped, or was lost in a restore"
        if slot.confirmed_lsn > cursor.lsn:
            return "its replication slot is ahead of the target, which may have been restored"
        return "" if self._captured.continues(cursor.fingerprint) else ALTERED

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

        if any(event[1] == "truncate" for event in events):
            self._report_compaction()
        records = records_of(events, start.offset)
        self._cursor = start._replace(offset=start.offset + len(events), lsn=lsn, delivered=delivered)
        return Batch(0, records, LazyPositions(after, range(1, len(events) + 1)), self._cursor.position())

    def _report_compaction(self) -> None:
        target = self._route.target
        if target.is_platform_topic and (topic := Topics().specs.get(target.name)) and topic.compact:
            self._route.report(f"the compacted topic {target.name} may keep rows that {self._subject} no longer has")

    # --- the snapshot

    def _encoder(self, table: CapturedTable, columns: Sequence[CapturedColumn] = ()) -> RecordEncoder:
        name = table.name.partition(".")[2] if self._captured.is_list else ""
        return RecordEncoder(columns or table.columns, table.key, self._catalog.to_json, name)

    def _create_slot(self) -> int:
        """Returns the LSN at which the slot starts, and leaves its snapshot open."""
        slot, fact = self._cursor.slot, f"capture:{digest(self._route.target_group)}"
        obsolete = [slot, memory.recall(fact)]  # a replay replaces the name in the position
        with self._catalog.reserving_slot(obsolete, self._route.stopping):
            memory.remember(fact, slot)
            self._captured = self._catalog.publish()
            self._types.check(self._captured, slot, is_new_snapshot=True)
            history = digest(self._connection.reconnect())
            lsn = self._connection.create_slot(slot, failover=self._catalog.has_failover_slots)
        self._cursor = self._cursor._replace(history=history, fingerprint=self._captured.fingerprint())
        for table in self._captured.tables:
            if omitted := ", ".join(table.omitted):
                self._route.report(f"the generated columns of {table.name} are not captured: {omitted}")
        return lsn

    def _copy(self) -> Iterator[Batch]:
        """Create the slot and read the tables as of its start. Only the last batch has a position in the WAL."""
        is_first = self._cursor.position() == self._first
        lsn = self._create_slot()
        events, size_bytes = list[Event](), 0
        for event in self._snapshot_events(is_first=is_first) if self._cursor.lsn != NO_SNAPSHOT else ():
            if len(events) >= BATCH_RECORDS_MAX or size_bytes >= BATCH_BYTES_MAX:
                yield self._batch(events, SNAPSHOT)
                events, size_bytes = [], 0
            events.append(event)
            size_bytes += sum(map(len, filter(None, event[2] or ())))
        self._connection.run("commit")
        batch = self._batch(events, lsn)
        if events:
            batch = batch._replace(records=[*batch.records[:-1], as_last(batch.records[-1])])
        yield batch

    def _snapshot_events(self, *, is_first: bool) -> Iterator[Event]:
        """The tables are locked first, because one that is rewritten after the start of a snapshot appears empty."""
        tables, is_list = self._captured
        now_ms = int(time.time() * 1000)
        self._connection.run("; ".join(f"{table.query} limit 0" for table in tables))
        if not self._catalog.describe().continues(self._cursor.fingerprint):
            raise Unavailable(f"cannot copy {self._subject}: {ALTERED} at the start of the snapshot")
        if not is_first:
            self._report_compaction()
        for table in tables:
            encoder = self._encoder(table)
            if is_list or not is_first:
                yield encoder, "begin", None, now_ms, SNAPSHOT, 0
            for row in self._connection.rows(table.query):
                yield encoder, "snapshot", row, now_ms, SNAPSHOT, 0
            if is_list:
                yield encoder, "end", None, now_ms, SNAPSHOT, 0

    def newest(self, count: int) -> list[Record]:
        """See `Previewable`. Returns the rows with the highest keys, and creates no slot or publication."""
        tables, now_ms = self._captured.tables, int(time.time() * 1000)
        events = list[Event]()
        with closing(ReplicationConnection(self._route.source.place, self._route.stopping)) as connection:
            connection.reconnect()
            for table in tables:
                order = ", ".join(f"{quoted(name)} desc" for name in table.key)
                rows = connection.run(f"{table.query} order by {order} limit {max(1, count // len(tables))}")
                encoder = self._encoder(table)
                events += [(encoder, "snapshot", row, now_ms, SNAPSHOT, 0) for row in reversed(rows)]
        return records_of(events[:count], 0)

    # --- the stream

    def _stream(self) -> None:
        publications = [table.publication for table in self._captured.tables]
        self._connection.start(self._cursor.slot, publications, self._cursor.lsn)
        self._received, self._is_streaming = self._cursor.lsn, True
        self._confirmed = self._cursor.lsn - 1  # a buffering target may still have a position of the previous slot

    def _changes(self, wait_s: float) -> Batch | None:
        events = list[Event]()
        if not self._receive(events) and wait_s and (events or self._connection.wait(wait_s)):
            time.sleep(LINGER_S)
            self._receive(events)
        if self._transaction is not None:
            return self._batch(events, *events[-1][4:]) if events else None
        if not (events or self._is_position_due):
            return None
        self._is_position_due = False
        batch = self._batch(events, self._received, self._cursor.delivered * (self._received == self._cursor.lsn))
        return batch if batch.following != self._position else None

    def _receive(self, events: list[Event]) -> bool:
        """Add the changes that have arrived. Returns whether the batch must end."""
        self._is_described = False
        if self._gap:
            return True
        size_bytes = 0
        for data in self._connection.messages():
            size_bytes += len(data)
            if type(message := parse(data)) is Change:
                relation, old, new = message
                encoder = self._encoders[relation]
                if old and (new is None or encoder.key_of(old) != encoder.key_of(new)):
                    self._add(events, encoder, "delete", old)
                    old = None
                if new:
                    self._add(events, encoder, "update" if old else "insert", new)
            elif message is not None:
                self._handle(message, events)
                if self._gap:
                    return True
            if len(events) >= BATCH_RECORDS_MAX or size_bytes >= BATCH_BYTES_MAX:
                return True
        return False

    def _add(self, events: list[Event], encoder: RecordEncoder, op: Operation, row: Values | None) -> None:
        """The server repeats a partly delivered transaction from its start."""
        if self._transaction is None:
            raise Conflict(f"cannot capture {self.name}: the server sent a change outside a transaction")
        lsn, time_ms = self._transaction
        self._count += 1
        if lsn != self._cursor.lsn or self._count > self._cursor.delivered:
            events.append((encoder, op, row, time_ms, lsn, self._count))

    def _handle(self, message: Message, events: list[Event]) -> None:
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
            self._adopt(message)
        elif isinstance(message, Truncate):
            self._truncate(message.relations, events)
        else:
            self._gap = "its replica identity was changed"

    def _truncate(self, relations: frozenset[int], events: list[Event]) -> None:
        tables = [table for table in self._captured.tables if table.relations & relations]
        if any(table.relations - relations for table in tables):
            self._gap = "a partition was truncated"
            return
        for table in tables:
            self._add(events, self._encoder(table), "truncate", None)

    def _adopt(self, relation: Relation) -> None:
        """The stream has the columns as of each change, and the catalog has their types."""
        for is_retry in (False, True):
            if is_retry:
                time.sleep(VISIBLE_S)
            if is_retry or not self._is_described:
                self._captured, self._is_described = self._catalog.describe(), True
                self._check_tables()
            if not self._gap and (table := self._captured.owner(relation.oid)):
                known = {(column.name, column.type_oid): column for column in table.columns}
                if known.keys() >= set(relation.columns):
                    self._encoders[relation.oid] = self._encoder(table, [known[column] for column in relation.columns])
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
        self._catalog.close()
