"""A viewer reads the history through PostgreSQL's protocol, until the token is revoked."""

from datetime import UTC, datetime

import psycopg
import pytest

from support.sql_endpoint import SECRET, endpoint
from support.waiting import wait_for

HIGHEST = "select key, max(level) from history.readings where time < %s group by key order by key"


def test_a_viewer_reads_corrected_history_until_the_token_is_revoked() -> None:
    with endpoint() as served, served.connect() as connection:
        here, until = served.site, datetime(2026, 3, 2, 10, tzinfo=UTC)
        tables = connection.execute("select table_schema, table_name from information_schema.tables").fetchall()
        assert ("history", "readings") in tables and ("public", "events") not in tables
        assert connection.execute(HIGHEST, [until]).fetchall() == [("tank-1", 59.25), ("tank-2", 59.25)]

        correction = ("--key", "tank-1", "--from", "2026-03-02", "--set", "level = level * 2", "--yes")
        here.hw("topic", "correct", "readings", *correction).good()
        rows = connection.execute(HIGHEST, [until], binary=True, prepare=True).fetchall()
        assert rows == [("tank-1", 118.5), ("tank-2", 59.25)]

        with pytest.raises(psycopg.errors.OutOfMemory, match="memory"):
            connection.execute("select repeat(key, 400000000) from history.readings limit 5")
        here.hw("topic", "produce", "readings", "--key", "tank-3", f'{{"mode": "is {SECRET}"}}').good()
        mode = connection.execute("select mode from history.readings where key = 'tank-3'").fetchall()
        assert mode == [("is ‹redacted›",)]

        here.hw("access", "rm", "grafana").good()
        wait_for(lambda: _is_closed(connection))
        assert here.hw("status").code == 0


def _is_closed(connection: psycopg.Connection) -> bool:
    """Without sending anything."""
    try:
        connection.pgconn.consume_input()
    except psycopg.OperationalError:
        return True
    return False
