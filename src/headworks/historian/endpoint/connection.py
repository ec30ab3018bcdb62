"""Serves a client that has logged in: the simple and the extended query protocol."""

import asyncio
import struct
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice

from headworks.errors import Error, Refused
from headworks.historian.endpoint import protocol, values
from headworks.historian.endpoint.pool import Job, Outcome, Pool, Spool
from headworks.historian.endpoint.protocol import HEADER, Fields, message, strings, unsupported, violation
from headworks.historian.endpoint.session import Session, Statement, statements, unquoted

MESSAGE_BYTES_MAX = 256 << 10
PREPARED_MAX, PORTALS_MAX = 1000, 16  # of a connection
PREPARED_BYTES_MAX = 4 << 20
SEND_BYTES = 64 << 10
STALLED_S = 60.0  # after which a client that reads nothing is disconnected, and an unread result is discarded
ABANDONED_CHECK_S = 1.0


class ClientReader(asyncio.StreamReader):
    """Notices the end of the stream even while earlier messages are unread."""

    has_ended = False

    def feed_eof(self) -> None:
        self.has_ended = True
        super().feed_eof()

    def set_exception(self, exc: Exception) -> None:
        self.has_ended = True
        super().set_exception(exc)


class Channel:
    """Reads and writes the messages of one client."""

    def __init__(self, reader: ClientReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._output = bytearray()

    @property
    def is_abandoned(self) -> bool:
        """Whether the client has closed its end."""
        return self._reader.has_ended

    async def receive(self, size_bytes_max: int, *, has_tag: bool = True) -> tuple[bytes, Fields]:
        """Only the first message has no tag."""
        tag = await self._reader.readexactly(1) if has_tag else b""
        size = int.from_bytes(await self._reader.readexactly(4)) - 4
        if not 0 <= size <= size_bytes_max:
            raise violation(f"its size is not between 0 and {size_bytes_max:,} bytes")
        return tag, Fields(await self._reader.readexactly(size))

    def send(self, *messages: bytes) -> None:
        """Queue messages until `flush`."""
        self._output += b"".join(messages)

    async def flush(self, size_bytes_min: int = 1) -> None:
        """Send the queued messages, if they have this size."""
        if len(self._output) >= size_bytes_min:
            self._writer.write(bytes(self._output))
            self._output.clear()
            async with asyncio.timeout(STALLED_S):
                await self._writer.drain()
            await asyncio.sleep(0)  # a fast client must not starve the others


@dataclass
class Prepared:
    """`described` has the OIDs of the columns, once the client has received them."""

    statement: Statement
    parameter_oids: list[int]
    size_bytes: int = 0
    described: list[int] | None = None


@dataclass
class Portal:
    """A statement with its parameters. It runs when it is first described or executed."""

    prepared: Prepared
    spool: Spool
    parameters: list[values.Constant] = field(default_factory=list)
    formats: list[int] = field(default_factory=list)
    outcome: Outcome | None = None
    rows: Iterator[bytes] = field(default_factory=lambda: iter(()))
    has_expired: bool = False
    _expiry: asyncio.TimerHandle | None = None

    def await_client(self) -> None:
        """Keep the rows only for a while, because all connections share the space for results."""
        self._expiry = asyncio.get_running_loop().call_later(STALLED_S, self._expire)

    def resume(self) -> None:
        """Keep the rows while they are sent. Raises if they are gone."""
        if self.has_expired:
            text = f"cannot return further rows: the client requested none for {STALLED_S:g} seconds"
            raise Refused(text, hint="run the query again, and fetch more rows at a time", sqlstate="34000")
        if self._expiry is not None:
            self._expiry.cancel()

    def release(self) -> None:
        """Discard the remaining rows."""
        if self._expiry is not None:
            self._expiry.cancel()
        self.rows = iter(())
        self.spool.clear()

    def _expire(self) -> None:
        self.has_expired = True
        self.release()


class Connection:
    """`check_access` runs before each query, and raises if the client may no longer read."""

    def __init__(
        self, channel: Channel, session: Session, pool: Pool, check_access: Callable[[], Awaitable[None]]
    ) -> None:
        self._channel = channel
        self._session = session
        self._pool = pool
        self._check_access = check_access
        self._prepared = dict[str, Prepared]()
        self._portals = dict[str, Portal]()
        self._running: asyncio.Task[Outcome] | None = None

    def cancel(self) -> None:
        """Abort the query that is running or waiting for a worker."""
        if self._running is not None:
            self._running.cancel()

    async def serve(self) -> None:
        """Run until the client leaves. After an error, the extended protocol skips messages until Sync."""
        handlers = {b"Q": self._query, b"P": self._parse, b"B": self._bind, b"D": self._describe}
        handlers |= {b"E": self._execute, b"C": self._close}
        is_skipping = False
        try:
            await self._ready()
            while True:
                tag, fields = await self._channel.receive(MESSAGE_BYTES_MAX)
                if tag == b"X":
                    return
                if tag not in (*handlers, b"S", b"H"):
                    raise violation(f"the type {tag!r} is not supported")
                if tag in handlers and not is_skipping:
                    try:
                        await handlers[tag](fields)
                    except Error as error:
                        self._channel.send(protocol.error_response(error))
                        is_skipping = tag != b"Q"
                if tag == b"S" or (tag == b"Q" and not is_skipping):
                    is_skipping = False
                    await self._ready()
                await self._channel.flush(1 if tag == b"H" or is_skipping else SEND_BYTES)
        finally:
            self._close_portals(*self._portals)

    async def _ready(self) -> None:
        if not self._session.in_transaction:
            self._close_portals(*self._portals)
        self._channel.send(*(message(b"S", strings(*setting)) for setting in self._session.unreported().items()))
        self._channel.send(message(b"Z", b"T" if self._session.in_transaction else b"I"))
        await self._channel.flush()

    async def _query(self, fields: Fields) -> None:
        for statement in [*statements(fields.string())] or [Statement()]:
            self._close_portals("")
            portal = self._portals[""] = Portal(Prepared(statement, []), Spool(self._pool))
            if _has_rows(statement):
                await self._describe_portal(portal)
            await self._send_result(portal, 0)
            await self._channel.flush(SEND_BYTES)
        self._close_portals("")

    async def _parse(self, fields: Fields) -> None:
        name, sql, oids = fields.string(), fields.string(), fields.integers(4)
        statement, *others = [*statements(sql)] or [Statement()]
        if others:
            raise Refused("cannot prepare several statements at once", sqlstate="42601")
        if name and name in self._prepared:
            raise Refused(f"cannot prepare the statement {name!r}: it already exists", sqlstate="42P05")
        oids += [0] * (statement.parameters - len(oids))
        prepared = Prepared(statement, oids, len(name) + len(sql) + 8 * len(oids))
        size_bytes = sum(kept.size_bytes for kept in (prepared, *self._prepared.values()))
        if len(self._prepared) >= PREPARED_MAX or size_bytes > PREPARED_BYTES_MAX:
            raise Refused("cannot prepare the statement: the connection has too many", sqlstate="54000")
        self._prepared[name] = prepared
        self._channel.send(message(b"1"))

    async def _bind(self, fields: Fields) -> None:
        name, prepared = fields.string(), _named(self._prepared, fields.string(), "26000")
        formats = fields.integers(2)
        data = [fields.value() for _ in range(fields.integer(2))]
        if len(data) != len(prepared.parameter_oids):
            raise violation(f"it has {len(data)} parameters, but the statement needs {len(prepared.parameter_oids)}")
        given = zip(data, prepared.parameter_oids, protocol.binary_flags(formats, len(data)), strict=True)
        parameters = [values.parameter(value, oid, is_binary=is_binary) for value, oid, is_binary in given]
        result_formats = fields.integers(2)
        self._close_portals(name)
        if len(self._portals) >= PORTALS_MAX:
            raise Refused(f"cannot keep more than {PORTALS_MAX} results open", sqlstate="54000")
        self._portals[name] = Portal(prepared, Spool(self._pool), parameters, result_formats)
        self._channel.send(message(b"2"))

    async def _describe(self, fields: Fields) -> None:
        if fields.take(1) == b"P":
            await self._describe_portal(_named(self._portals, fields.string(), "34000"))
            return
        prepared = _named(self._prepared, fields.string(), "26000")
        oids, description = prepared.parameter_oids, message(b"n")
        if _has_rows(prepared.statement):
            nulls = [values.parameter(None, oid) for oid in oids]
            job = Job(prepared.statement.sql, self._session.query_settings, nulls, only_describes=True)
            columns = (await self._run(prepared.statement, job, Spool(self._pool))).columns
            prepared.described = [oid for _, oid, _ in columns]
            description = protocol.row_description(columns, [])
        self._channel.send(message(b"t", struct.pack(f"!H{len(oids)}I", len(oids), *oids)), description)

    async def _describe_portal(self, portal: Portal) -> None:
        if _has_rows(portal.prepared.statement):
            outcome = await self._start(portal, described=None)
            self._channel.send(protocol.row_description(outcome.columns, portal.formats))
            portal.prepared.described = [oid for _, oid, _ in outcome.columns]
        else:
            self._channel.send(message(b"n"))

    async def _execute(self, fields: Fields) -> None:
        await self._send_result(_named(self._portals, fields.string(), "34000"), fields.integer(4, signed=True))

    async def _close(self, fields: Fields) -> None:
        if fields.take(1) == b"P":
            self._close_portals(fields.string())
        else:
            self._prepared.pop(fields.string(), None)
        self._channel.send(message(b"3"))

    def _close_portals(self, *names: str) -> None:
        for name in names:
            if (portal := self._portals.pop(name, None)) is not None:
                portal.release()

    async def _send_result(self, portal: Portal, rows_max: int) -> None:
        statement = portal.prepared.statement
        if statement.is_command:
            self._channel.send(message(b"C", strings(self._command(statement))) if statement.words else message(b"I"))
            return
        outcome = await self._start(portal, portal.prepared.described)
        portal.resume()
        if statement.verb == "copy":
            await self._copy(portal, len(outcome.columns))
            portal.release()
            return
        count = 0
        for row in islice(portal.rows, rows_max if rows_max > 0 else None):
            count += 1
            self._channel.send(HEADER.pack(b"D", len(row) + 4), row)
            await self._channel.flush(SEND_BYTES)
        if 0 < rows_max == count:
            portal.await_client()
            self._channel.send(message(b"s"))
        else:
            portal.release()
            self._channel.send(message(b"C", strings(f"SELECT {count}")))

    async def _copy(self, portal: Portal, columns: int) -> None:
        """ADBC expects the signature in the same message as the first row."""
        self._channel.send(message(b"H", struct.pack(f"!bH{columns}H", 1, columns, *[1] * columns)))
        count, prefix = 0, protocol.COPY_SIGNATURE
        for row in portal.rows:
            self._channel.send(message(b"d", prefix + row))
            count += 1
            prefix = b""
            await self._channel.flush(SEND_BYTES)
        self._channel.send(message(b"d", prefix + protocol.COPY_TRAILER), message(b"c"))
        self._channel.send(message(b"C", strings(f"COPY {count}")))

    def _command(self, statement: Statement) -> str:
        if statement.verb in ("deallocate", "discard") and statement.words[-1] == "all":
            self._prepared.clear()
        elif statement.verb == "deallocate":
            self._prepared.pop(unquoted(statement.words[-1]), None)
        elif statement.words == ("close", "all"):
            self._close_portals(*self._portals)
        return self._session.run(statement)

    async def _start(self, portal: Portal, described: list[int] | None) -> Outcome:
        if portal.outcome is None:
            statement = portal.prepared.statement
            formats = [1] if statement.verb == "copy" else portal.formats
            job = Job(statement.sql, self._session.query_settings, portal.parameters, formats, described)
            try:
                portal.outcome = await self._run(statement, job, portal.spool)
            except Error:
                portal.spool.clear()
                raise
            portal.rows = portal.spool.rows()
            portal.await_client()
            self._channel.send(*map(protocol.warning, portal.outcome.warnings))
        return portal.outcome

    async def _run(self, statement: Statement, job: Job, spool: Spool) -> Outcome:
        if name := self._session.shown(statement):
            if not job.only_describes:
                spool.append(protocol.data_row([self._session.settings[name].encode()]))
            return Outcome([(name, values.TEXT.oid, values.TEXT.size)])
        if statement.verb in ("declare", "fetch", "prepare", "execute", "listen", "explain"):
            raise unsupported(f"cannot run {statement.verb.upper()}: the endpoint only supports SELECT")
        await self._check_access()
        self._running = running = asyncio.create_task(self._pool.run(job, spool, self._session.timeout_s))
        try:
            while not (await asyncio.wait([running], timeout=ABANDONED_CHECK_S))[0]:
                if self._channel.is_abandoned:  # its query must not keep a worker busy
                    raise ConnectionAbortedError
        finally:
            running.cancel()
            self._running = None
        if running.cancelled():
            raise Error("cannot finish the query: the client has cancelled it", sqlstate="57014")
        return running.result()


def _has_rows(statement: Statement) -> bool:
    return not statement.is_command and statement.verb != "copy"


def _named[Named](objects: dict[str, Named], name: str, sqlstate: str) -> Named:
    if name not in objects:
        raise Refused(f"cannot find the prepared statement or portal {name!r}", sqlstate=sqlstate)
    return objects[name]
