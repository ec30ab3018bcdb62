"""A replication connection to PostgreSQL. psycopg has no API for it, so this uses its libpq wrapper.

Blocking libpq calls would hold the GIL and stall the other stages of a worker, so all waits poll the socket.
"""

import re
import threading
import time
from collections.abc import Iterator, Sequence

from psycopg import errors
from psycopg.pq import ExecStatus
from psycopg.pq.abc import PGresult

from headworks.connectors.postgresql.runtime.database import PostgresqlDatabase
from headworks.connectors.postgresql.runtime.pgoutput import Values, status_update
from headworks.connectors.postgresql.runtime.reader import VALUE_SETTINGS
from headworks.errors import Unavailable
from headworks.native.polling import is_readable, ready

POLL_S = 0.5
# With `row_security` off, a policy causes an error rather than an incomplete snapshot.
_SETTINGS = f"""{VALUE_SETTINGS.replace("set local", "set")}; set client_encoding = utf8; set row_security = off;
set statement_timeout = 0; set lock_timeout = 0; set idle_in_transaction_session_timeout = 0;
set wal_sender_timeout = '5min'
"""


class ReplicationConnection(PostgresqlDatabase):
    """Runs SQL and replication commands until `start`, and then streams changes."""

    def __init__(self, url: str, stopping: threading.Event) -> None:
        super().__init__(f"{url}{'&' if '?' in url else '?'}replication=database")
        self._stopping = stopping

    def reconnect(self) -> str:
        """Start a new session. Returns the system identifier and timeline, which identify the history of the WAL."""
        self.close()
        self.connect()
        self.run(_SETTINGS)
        return "{} {}".format(*self._identify())

    def _identify(self) -> tuple[int, int]:
        system, timeline, *_ = self.run("IDENTIFY_SYSTEM")[0]
        return int(system or 0), int(timeline or 0)

    def earlier_histories(self) -> dict[str, int]:
        """The histories that the current one continues, as from `reconnect`, with the LSNs at which it leaves them."""
        system, timeline = self._identify()
        content = self.run(f"TIMELINE_HISTORY {timeline}")[0][1] if timeline > 1 else None
        switches = re.findall(rb"(?m)^(\d+)\t(\S+)", content or b"")
        return {f"{system} {int(parent)}": _parse_lsn(lsn) for parent, lsn in switches}

    def run(self, command: str) -> list[Values]:
        """Run a command to its end."""
        return list(self.rows(command))

    def rows(self, command: str) -> Iterator[Values]:
        """The rows of a command, one at a time and in the text format that changes have too."""
        with self._translated_errors():
            self._open.pgconn.send_query(command.encode())
            self._open.pgconn.set_single_row_mode()
            self._flush()
            while (result := self._result()) is not None and result.status != ExecStatus.COPY_BOTH:
                if result.ntuples:
                    yield [result.get_value(0, index) for index in range(result.nfields)]

    def create_slot(self, slot: str, *, failover: bool) -> int:
        """Returns the LSN at which the slot starts, and leaves a transaction open that sees the data as of then."""
        self.run("begin read only isolation level repeatable read")
        options = "(SNAPSHOT 'use', FAILOVER true)" if failover else "USE_SNAPSHOT"
        return _parse_lsn(self.run(f"CREATE_REPLICATION_SLOT {slot} LOGICAL pgoutput {options}")[0][1] or b"")

    def enable_failover(self, slot: str) -> None:
        """Let standbys synchronize an existing slot."""
        self.run(f"ALTER_REPLICATION_SLOT {slot} (FAILOVER true)")

    def start(self, slot: str, publications: Sequence[str], lsn: int) -> None:
        """Stream the transactions whose commit records start at this LSN or later."""
        options = f"proto_version '1', publication_names '{','.join(publications)}'"
        self.run(f"START_REPLICATION SLOT {slot} LOGICAL {lsn >> 32:X}/{lsn & 0xFFFFFFFF:X} ({options})")

    def messages(self) -> Iterator[bytes]:
        """The messages that have arrived."""
        connection = self._open.pgconn
        with self._translated_errors():
            while True:
                size, data = connection.get_copy_data(1)
                if size > 0:
                    yield bytes(data)
                elif size < 0:
                    self._result()
                    raise Unavailable(f"cannot reach {self._name}: the server has ended the replication")
                elif self.wait(0):
                    connection.consume_input()
                else:
                    return

    def wait(self, timeout_s: float) -> bool:
        """Wait for input."""
        with self._translated_errors():
            return is_readable(self._open.pgconn.socket, timeout_s)

    def send_status(self, received: int, flushed: int = 0) -> None:
        """Without `flushed` this is a heartbeat, which also lets a server that is shutting down finish."""
        with self._translated_errors():
            self._open.pgconn.put_copy_data(status_update(received, flushed, int(time.time() * 1000)))
            self._flush()

    def _flush(self) -> None:
        while self._open.pgconn.flush():
            if not ready(write=[self._open.pgconn.socket], timeout_s=POLL_S):
                self._check_running()

    def _result(self) -> PGresult | None:
        connection = self._open.pgconn
        while connection.is_busy():
            if not self.wait(POLL_S):
                self._check_running()
            connection.consume_input()
        result = connection.get_result()
        if result is not None and result.status == ExecStatus.FATAL_ERROR:
            raise errors.error_from_result(result)
        return result

    def _check_running(self) -> None:
        if self._stopping.is_set():
            raise Unavailable(f"cannot wait for {self._name}: the stage is stopping")


def _parse_lsn(text: bytes) -> int:
    high, _, low = text.partition(b"/")
    return int(high, 16) << 32 | int(low, 16)
