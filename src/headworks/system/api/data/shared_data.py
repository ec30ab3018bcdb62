"""Endpoints for shared data tables. Units can write the tables of their own app, and read those of any app.

Data is sent as text if it is valid UTF-8, otherwise as base64 with the flag `base64`. The tables are implemented in
`system/unit_data/shared_data.py`.
"""

import asyncio
import base64

import msgspec
from starlette.responses import Response

from headworks.errors import Denied, NotFound
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.long_poll import long_poll
from headworks.system.api.request_body import body_of, content, number, unit_of
from headworks.system.api.shapes import StoredId
from headworks.system.unit_data import shared_data
from headworks.system.unit_data.shared_data import Head, Item, SharedTable, TableChange

RECORDS_MAX = 10_000
TABLE, RECORD = "/v1/self/shared/{table}", "/v1/self/shared/{table}/{record:int}"


class NewHeaders(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of PUT /v1/self/shared/{table}. Omitted fields are unchanged. `expect` is the expected headers version."""

    headers: list[str] | None = None
    max_records: int | None = None
    expect: int | None = None


class SharedRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """A record of shared data."""

    id: int
    sent_time: float
    sent_by: str
    data: str
    headers_version: int = 0
    base64: bool = False


class SharedLock(msgspec.Struct, frozen=True):
    """The holder and expiry of a record's lock."""

    record: int
    run: str
    until: float


class Shared(msgspec.Struct, frozen=True):
    """A table of shared data."""

    app: str
    name: str
    headers: tuple[str, ...]
    headers_version: int
    max_records: int
    last_id: int
    last_update: float
    last_update_by: str
    locks: list[SharedLock]
    records: list[SharedRecord]
    schema: str = "hw.shared/1"


class SharedNames(msgspec.Struct, frozen=True):
    """The tables of an app."""

    app: str
    names: list[str]
    schema: str = "hw.shared-names/1"


def _shape(app: str, name: str, head: Head, records: list[tuple[Item, bytes]]) -> Shared:
    """Convert a table to its API representation."""
    locks = [SharedLock(id, lock.run, lock.until) for id, lock in head.locks.items()]
    return Shared(
        app=app,
        name=name,
        headers=head.headers,
        headers_version=head.headers_version,
        max_records=head.max_records,
        last_id=head.next_id - 1,
        last_update=head.last_update,
        last_update_by=head.last_update_by,
        locks=locks,
        records=[_record(item, data) for item, data in records],
    )


def _record(item: Item, data: bytes) -> SharedRecord:
    try:
        text, coded = data.decode(), False
    except UnicodeDecodeError:
        text, coded = base64.b64encode(data).decode(), True
    return SharedRecord(item.id, item.sent_time, item.sent_by, text, item.headers_version, coded)


@endpoint("GET", "/v1/shared/{app}", role="admin")
@endpoint("GET", "/v1/self/shared", query=("app",))
async def names(context: ApiContext, http: Http) -> SharedNames:
    """List an app's shared data tables."""
    app = _app(context, http)
    return SharedNames(app, await asyncio.to_thread(context.unit_data.tables.files.names, app))


@endpoint("GET", "/v1/shared/{app}/{table}", role="admin", numbers=("after", "limit", "wait"))
@endpoint("GET", TABLE, query=("app",), numbers=("after", "limit", "wait"))
async def table(context: ApiContext, http: Http) -> Shared:
    """Read the shared data records following `after`; `wait` enables long polling."""
    app, name = _app(context, http), shared_data.check_name(http.path_params["table"])
    after, limit = int(number(http, "after", 0, 2**62)), int(number(http, "limit", 1000, RECORDS_MAX))

    async def poll() -> Shared:
        return _shape(app, name, *await context.unit_data.tables.read(app, name, after, limit))

    tables = context.unit_data.tables
    return await long_poll(context, http, lambda: tables.change_of(app, name), poll, lambda response: response.records)


@endpoint("PUT", TABLE, body=NewHeaders)
async def define(context: ApiContext, http: Http) -> Shared:
    """Create a table or change its headers."""
    caller, app = unit_of(context, http), _caller_app(context, http)
    body, writer = await body_of(http, NewHeaders, 100_000), context.unit_data.writer(caller)

    def decide(table: SharedTable) -> TableChange:
        headers = list(table.head.headers) if body.headers is None else body.headers
        return shared_data.define(table, headers, body.max_records, body.expect, writer)

    name = http.path_params["table"]
    change = await context.unit_data.tables.change(app, name, decide)
    assert change is not None
    return _shape(app, name, change.head, [])


@endpoint("POST", TABLE, query=("id",), body=bytes)
async def append(context: ApiContext, http: Http) -> StoredId:
    """Append a record of arbitrary bytes. `id` is an idempotency key."""
    app, key = _caller_app(context, http), http.query_params.get("id", "")[:100]
    data = await content(http, shared_data.DATA_BYTES_MAX)
    writer = context.unit_data.writer(unit_of(context, http))
    known = 0

    def decide(table: SharedTable) -> TableChange | None:
        nonlocal known
        known = table.keys.get(key, 0)
        return None if known else shared_data.append(table, data, key, writer)

    change = await context.unit_data.tables.change(app, http.path_params["table"], decide, data)
    return StoredId(change.id if change is not None else known)


@endpoint("GET", RECORD, query=("app",))
async def record(context: ApiContext, http: Http) -> Response:
    """Get a record's content."""
    app, name = _app(context, http), http.path_params["table"]
    _, data = await asyncio.to_thread(context.unit_data.tables.files.record, app, name, http.path_params["record"])
    return Response(data, media_type="application/octet-stream")


@endpoint("PUT", RECORD, body=bytes)
async def replace(context: ApiContext, http: Http) -> StoredId:
    """Replace a record's content."""
    app, id = _caller_app(context, http), http.path_params["record"]
    data = await content(http, shared_data.DATA_BYTES_MAX)
    writer = context.unit_data.writer(unit_of(context, http))
    table = http.path_params["table"]
    await context.unit_data.tables.change(app, table, lambda now: shared_data.replace(now, id, data, writer), data)
    return StoredId(id)


@endpoint("POST", f"{RECORD}/lock", numbers=("for",))
@endpoint("DELETE", f"{RECORD}/lock")
async def lock(context: ApiContext, http: Http) -> StoredId:
    """Lock a record against changes by other runs for `for` seconds (default 10); DELETE unlocks it."""
    app, id = _caller_app(context, http), http.path_params["record"]
    writer, for_s = context.unit_data.writer(unit_of(context, http)), number(http, "for", 10.0, float("inf"))

    def decide(table: SharedTable) -> TableChange:
        if http.method == "DELETE":
            return shared_data.unlock(table, id, writer)
        return shared_data.lock(table, id, for_s, writer)

    await context.unit_data.tables.change(app, http.path_params["table"], decide)
    return StoredId(id)


def _app(context: ApiContext, http: Http) -> str:
    """Return the requested app. For a unit, the default is its own."""
    caller_app = "" if "app" in http.path_params else unit_of(context, http).app
    app = http.path_params.get("app") or http.query_params.get("app", caller_app)
    if app != caller_app and not any(
        instance.unit.startswith(f"{app}/") for instance in context.controller.state.instances.values()
    ):
        raise NotFound(f"cannot find the app {app!r}", code="no_such_app")
    return app


def _caller_app(context: ApiContext, http: Http) -> str:
    """Return the calling unit's app. Raises Denied if the request specifies another."""
    caller = unit_of(context, http)
    if http.query_params.get("app", caller.app) != caller.app:
        raise Denied(
            f"cannot write to the shared data of {http.query_params['app']}: this unit belongs to {caller.app}"
        )
    return caller.app
