"""Reads the lines that an instrument sends on a serial port or a TCP connection. Nothing is sent to it.

A connection may begin in the middle of a line, so its first line counts only after a silence.

A line gets the time at which it is read. It may have been waiting in the kernel since the last read that left nothing.
"""

import asyncio
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from urllib.parse import urlsplit

lazy from serial import Serial

from headworks.connector_api.serial_ports import serial_settings
from headworks.connectors.lines.runtime.rows import ROW_BYTES_MAX, Row, RowReader
from headworks.errors import Refused
from headworks.foundation.durations import backoff_s
from headworks.model.signals.device_readings import SourceStatus
from headworks.model.stage.specs import Address
from headworks.native.devices import SerialSettingsError, error_text, is_port_busy
from headworks.native.tcp import keep_alive, unread_bytes
from headworks.stage.live_source import ANY_DEVICE, Connection, Unread, malformed
from headworks.stage.missed_input import GAP_S_MIN, Cause
from headworks.stage.route import Route
from headworks.stage.signals.background_source import BackgroundSource
from headworks.streams.log.record_batch import Record

WAIT_S = 0.2
CONNECT_S = 5.0
QUIET_S = 2.0  # no line has such a pause, unless the instrument has been reset
INTERRUPTED_S = 10.0
BACKOFF_S, BACKOFF_S_MAX = 0.5, 10.0
SERIAL_BUFFER_BYTES = 4000  # the kernel drops input beyond about so much
UNMATCHED_MAX = 100  # lines in a row
READ_BYTES = ROW_BYTES_MAX // 16
# Returns data, or none after `WAIT_S`, and the number of bytes that it has left. Raises OSError.
Receive = Callable[[], tuple[bytes, int]]


class LineBuffer:
    """Assembles the rows of one connection. Times are monotonic."""

    def __init__(self, reader: RowReader, now_s: float, *, trusts_start: bool) -> None:
        self._reader = reader
        self._data = b""
        self._heard_s = now_s
        self._is_first = not trusts_start
        self._is_torn = False

    def add(self, data: bytes, now_s: float) -> list[Row]:
        """The rows that are complete now. Call it without data after each wait in vain."""
        if not data:
            self._is_first &= bool(self._data) or now_s - self._heard_s < QUIET_S
            self._is_torn |= bool(self._data.strip(b"\0 \t")) and now_s - self._heard_s >= INTERRUPTED_S
            return []
        self._data += data
        self._heard_s = now_s
        rows = list[Row]()
        while row := self._next_row():
            if row.value is not None and not self._is_first:
                rows.append(row)
            self._data = self._data[row.end :]
            self._is_first, self._is_torn = False, row.is_cut
        self._data = self._data.lstrip(b"\0")
        return rows

    def _next_row(self) -> Row | None:
        layout = self._reader.declared
        try:
            return next(self._reader.rows(self._data, 0, layout, is_torn=self._is_torn or self._is_first), None)
        except Refused as error:  # unlike a file, a stream cannot wait for other options
            torn = next(self._reader.rows(self._data, 0, layout, is_torn=True))
            return torn._replace(fault=str(error))


class InstrumentSource(BackgroundSource):
    """See `BackgroundSource`."""

    contents = "lines"
    recovery_message = "the connection has recovered"

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._reader = RowReader(route.source, route.spec.payload_format)
        self._key = (
            route.source.options.get("key") or route.source.shown.partition(":")[2].removeprefix("//")
        ).encode()
        self._outage: str | None = None  # until the first attempt has ended
        self._is_collecting = False

    def status(self) -> SourceStatus:
        outage = self._outage
        return SourceStatus(outage=outage or "", is_starting=outage is None)

    def current_warning(self) -> str:
        if self._reader.unmatched >= UNMATCHED_MAX:
            return self._outage or f"none of the last {UNMATCHED_MAX} lines matches `pattern`"
        return self._outage or ""

    async def collect(self) -> None:
        self._is_collecting = True
        failures = 0
        try:
            while True:
                failures = 1 if await asyncio.to_thread(self._collect_connection) else failures + 1
                await asyncio.sleep(backoff_s(failures, BACKOFF_S, BACKOFF_S_MAX))
        finally:
            self._is_collecting = False

    def _collect_connection(self) -> bool:
        """Returns whether it has delivered any record."""
        has_delivered = False
        try:
            for records in self.listen(lambda: self._is_collecting):
                has_delivered = True
                self.emit(records)
        except OSError as error:
            self._outage = self.failure(error)
        self.unread = {}
        return has_delivered

    def failure(self, error: OSError) -> str:
        """The message for an error of `listen`."""
        reason = error_text(error.errno) if error.errno and error.errno > 0 else error.strerror or str(error)
        return f"cannot read {self.address.shown}: {reason}"

    def listen(self, is_wanted: Callable[[], bool]) -> Iterator[Sequence[Record]]:
        """The records of one connection. Its unfinished last line is dropped. Raises OSError."""
        trusts_start = self.address.options.get("first_line") == "keep"
        with (_serial_port if self.address.kind == "serial" else _tcp_connection)(self.address) as receive:
            self.connection = Connection(time.monotonic())
            self._outage = ""
            self._count_unheard()
            lines = LineBuffer(self._reader, time.monotonic(), trusts_start=trusts_start)
            drained_s = time.monotonic()
            while is_wanted():
                data, left_bytes = receive()
                now_s, since_s = time.monotonic(), drained_s
                rows = lines.add(data, now_s)
                if left_bytes:
                    self.unread = {ANY_DEVICE: Unread(left_bytes * len(rows) // len(data), since_s)}
                else:
                    self.unread = {}
                    drained_s = now_s
                if rows:
                    yield self.as_queued(list(map(self._record, rows)), since_s)

    def _count_unheard(self) -> None:
        """An instrument has no declared interval, so the number of lost lines is unknown."""
        if self.previous_run_at:
            gap_s, self.previous_run_at = time.time() - self.previous_run_at, 0.0
            self.missed.add(Cause.UNHEARD_SECONDS, int(gap_s), weight=float(gap_s >= GAP_S_MIN))

    def _record(self, row: Row) -> Record:
        record = Record(self._key, row.value, (), time.time_ns() // 1_000_000)
        return malformed(record, row.fault) if row.fault else record


@contextmanager
def _tcp_connection(address: Address) -> Iterator[Receive]:
    def receive() -> tuple[bytes, int]:
        try:
            data = connection.recv(READ_BYTES)
        except TimeoutError as error:
            if error.errno:  # of the keepalive probes
                raise
            return b"", 0
        if not data:
            raise ConnectionError("the connection was closed")
        return data, max(1, unread_bytes(connection)) if len(data) == READ_BYTES else 0

    url = urlsplit(address.place)
    with socket.create_connection((url.hostname, url.port or 0), CONNECT_S) as connection:
        keep_alive(connection, idle_s=10, interval_s=5, count=3)
        connection.settimeout(WAIT_S)
        yield receive


@contextmanager
def _serial_port(address: Address) -> Iterator[Receive]:
    def receive() -> tuple[bytes, int]:
        if not (first := bytes(port.read(1))):
            return b"", 0
        if (waiting := port.in_waiting) >= SERIAL_BUFFER_BYTES:
            raise ConnectionError("its input has overflowed")
        return first + port.read(waiting), 0

    try:
        with Serial(address.place, exclusive=True, timeout=WAIT_S, **serial_settings(address.options)) as port:
            yield receive
    except (SerialSettingsError, OSError, ValueError) as error:
        if isinstance(error, OSError) and not is_port_busy(error):
            raise
        raise ConnectionError(
            "another process uses the port, such as a running stage" if isinstance(error, OSError) else str(error)
        ) from error
