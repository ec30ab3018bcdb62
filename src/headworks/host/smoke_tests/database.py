"""Reads a query from stdin, runs it, and prints the first value of the first row. Started by `query.py`."""

import os
import sqlite3
import sys
from importlib import import_module
from typing import Any
from urllib.parse import quote

import msgspec
lazy import psycopg

from headworks.foundation.postgresql_tls import with_verification
from headworks.native.accounts import account_named, effective_uid

ROWS_MAX = 1


class DatabaseQuery(msgspec.Struct, frozen=True):
    """A query, and the system user to run it as. An empty `user` keeps the current one."""

    address: str
    query: str
    user: str
    timeout_s: float


def run_query(query: DatabaseQuery) -> str:
    """Run the query and return its value as a string."""
    if query.address.startswith("sqlite:"):
        return _sqlite(query)
    return _postgresql(query)


def _sqlite(query: DatabaseQuery) -> str:
    path = query.address.removeprefix("sqlite:").removeprefix("//")
    connection = sqlite3.connect(f"file:{quote(path)}?mode=rw", uri=True, timeout=query.timeout_s)
    try:
        connection.execute("pragma query_only = on")
        return _text(connection.execute(query.query).fetchone())
    finally:
        connection.close()


def _postgresql(query: DatabaseQuery) -> str:
    timeout_s = max(2, round(query.timeout_s))
    with psycopg.connect(with_verification(query.address), connect_timeout=timeout_s) as connection:
        connection.read_only = True
        return _text(connection.execute(query.query.encode()).fetchone())


def _text(row: Any) -> str:
    value = row[0] if row else None
    return "" if value is None else str(value).lower() if isinstance(value, bool) else str(value)


def _become(user: str) -> None:
    """Switch user. Drivers must be imported first, because the user may not be able to read them."""
    entry = account_named(user)
    if entry.pw_uid != effective_uid():
        os.initgroups(user, entry.pw_gid)
        os.setgid(entry.pw_gid)
        os.setuid(entry.pw_uid)


def main() -> int:
    """Print the value or the error, and return the exit status."""
    query = msgspec.json.decode(sys.stdin.buffer.read(), type=DatabaseQuery)
    if not query.address.startswith("sqlite:"):
        try:
            import_module("psycopg")  # now, because the user may not be able to read it
        except ImportError:
            print("the PostgreSQL driver is not installed; it is in the extra `postgresql`")
            return 1
    try:
        if query.user:
            _become(query.user)
        print(run_query(query))
    except Exception as error:  # each driver has its own exception classes
        print(" ".join(str(error).split()) or type(error).__name__)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
