"""Shared data: ring buffers of records that all units of an app can read and write.

Calls block until the platform responds, even across a restart; see `calls.py`. They raise `Refused` if a record does
not match the headers, and `Conflict` if another run has locked it.
"""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Sequence
from typing import Any, NamedTuple, TypeVar, overload

from headworks.errors import NotFound
from headworks.unit.calls import Endpoint, call

T = TypeVar("T")
RAISE: Any = object()  # no default was given


class Record(NamedTuple):
    """One record."""

    id: int
    sent_time: float
    sent_by: str
    data: bytes


class Table(NamedTuple):
    """A snapshot of a shared table."""

    headers: tuple[str, ...]
    headers_version: int
    max_records: int
    last_update: float
    last_update_by: str
    records: list[Record]


class Shared:
    """A named shared table. `app` selects another app's table, which is read-only."""

    def __init__(self, place: Endpoint, name: str, app: str | None = None) -> None:
        self.name = name
        self._endpoint, self._app = place, app
        self._target = f"/v1/self/shared/{name}"

    def append(self, data: bytes | str | Any) -> int:
        """Add a record and return its ID. Bytes and strings are stored unchanged, other values as JSON."""
        body = (
            data if isinstance(data, bytes) else data.encode() if isinstance(data, str) else json.dumps(data).encode()
        )
        return self._parse_id(call(self._endpoint, "POST", self._target, body, id=os.urandom(12).hex()))

    def replace(self, record: int, data: bytes) -> None:
        """Replace the data of a record."""
        call(self._endpoint, "PUT", f"{self._target}/{record}", data)

    @overload
    def read(self, *, after: int = 0, limit: int = 1000, wait_s: float | None = None) -> Table: ...

    @overload
    def read(self, *, after: int = 0, limit: int = 1000, wait_s: float | None = None, default: T) -> Table | T: ...

    def read(self, *, after: int = 0, limit: int = 1000, wait_s: float | None = None, default: Any = RAISE) -> Any:
        """Return the table with the records following `after`, waiting up to `wait_s` for one.

        If the table has never been written, returns `default`, or raises `NotFound` if no default is given.
        """
        try:
            page = self._read_page(after, limit, wait_s)
        except NotFound as error:
            if default is RAISE or error.code != "no_such_table":
                raise
            return default
        records = fetched = [_parse_record(row) for row in page["records"]]
        while fetched and len(records) < limit and fetched[-1].id < page["last_id"]:  # a response holds at most 8 MiB
            page = self._read_page(fetched[-1].id, limit - len(records))
            fetched = [_parse_record(row) for row in page["records"]]
            records += fetched
        return Table(
            tuple(page["headers"]), page["headers_version"], page["max_records"], page["last_update"],
            page["last_update_by"], records,
        )  # fmt: skip

    def _read_page(self, after: int, limit: int, wait_s: float | None = None) -> Any:
        return json.loads(
            call(self._endpoint, "GET", self._target, app=self._app, after=after, limit=limit, wait=wait_s)
        )

    def record(self, record: int) -> bytes:
        """Return the data of a record."""
        return call(self._endpoint, "GET", f"{self._target}/{record}", app=self._app)

    def define(
        self, headers: Sequence[str] | None = None, *, max_records: int | None = None, expect: int | None = None
    ) -> None:
        """Change the table's headers, its capacity, or both. `expect` requires this header version."""
        definition = {"headers": headers, "max_records": max_records, "expect": expect}
        call(self._endpoint, "PUT", self._target, json.dumps(definition).encode())

    def lock(self, record: int, for_s: float = 10.0) -> None:
        """Temporarily prevent other runs from replacing a record. The lock never outlives this run."""
        call(self._endpoint, "POST", f"{self._target}/{record}/lock", b"", **{"for": for_s})

    def unlock(self, record: int) -> None:
        """Release the lock on a record."""
        call(self._endpoint, "DELETE", f"{self._target}/{record}/lock")

    def _parse_id(self, response: bytes) -> int:
        return int(json.loads(response)["id"])


def _parse_record(row: dict[str, Any]) -> Record:
    data = base64.b64decode(row["data"]) if row.get("base64") else row["data"].encode()
    return Record(row["id"], row["sent_time"], row["sent_by"], data)
