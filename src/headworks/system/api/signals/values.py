"""Endpoints for values: `/v1/values` for users and `/v1/self/values` for units, which differ in the recorded writer.

    curl … http://hw/v1/values?name=plc.*
    curl … -X PUT -d '{"plc.level": 1.62, "plc.flow": {"value": 0, "quality": "bad"}}' http://hw/v1/values

Invalid readings in a batch are listed by name in a successful response, and the rest are accepted.

`/v1/values/watch` streams one line of JSON per batch of changes, starting immediately with all matching values. `lost`
counts the readings dropped because the client was slow. An empty line every `KEEP_ALIVE_S` serves as a heartbeat.

Read next: `headworks/values/` (the engine), `system/api/data/channel.py` (high-volume writes).
"""

import asyncio
from bisect import bisect_right
from collections.abc import AsyncIterator
from itertools import batched

import msgspec
from starlette.responses import StreamingResponse

from headworks.errors import Unavailable
from headworks.model.search import Search, searchable
from headworks.model.signals.devices import STATES
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import caller_of, content, is_for_units, number, unit_of
from headworks.system.api.signals.given_values import Given, parse_named
from headworks.system.unit_data.unit_data import UnitData
from headworks.values import Scalar, SetResult, Value
from headworks.values.types import matcher

RESPONSE_VALUES_MAX = 10_000
BODY_BYTES_MAX = 8 << 20
KEEP_ALIVE_S = 15.0
WATCHES_MAX = 200
RATED_MAX = 500  # values whose state a search computes before it yields to the loop


class Values(msgspec.Struct, frozen=True):
    """Response of GET /v1/values. With `search`, `total` counts all matches."""

    values: list[Value]
    total: int | msgspec.UnsetType = msgspec.UNSET
    schema: str = "hw.values/1"


@endpoint("GET", "/v1/values", role="viewer", query=("name*", "search", "after"), numbers=("limit",))
@endpoint("GET", "/v1/self/values", query=("name*", "after"), numbers=("limit",))
async def values(context: ApiContext, http: Http) -> Values:
    """Get the latest readings.

    Returns the values whose names match `name`, starting after `after`. `search` has terms for the name and state.
    """
    query = http.query_params
    limit = int(number(http, "limit", 1000, RESPONSE_VALUES_MAX))
    if "search" in query:
        names = await _search(context.unit_data, Search(query["search"]), query.getlist("name"))
        start = bisect_right(names, query.get("after", ""))
        listed = await context.unit_data.values.get(names[start : start + limit])
        return Values(context.unit_data.devices.with_states(listed), len(names))
    listed = await context.unit_data.values.list(query.getlist("name"), after=query.get("after", ""), limit=limit)
    if is_for_units(http.url.path):
        context.unit_data.device_values.note_read(listed)
    return Values(context.unit_data.devices.with_states(listed))


async def _search(unit_data: UnitData, search: Search, patterns: list[str]) -> list[str]:
    """The matching names in order."""
    names = await unit_data.values.names()
    states = dict[str, str]()
    for batch in batched(names if search.mentions(*STATES, "uncertain") else (), RATED_MAX, strict=False):
        for value in unit_data.devices.with_states(await unit_data.values.get(batch)):
            states[value.name] = value.state if value.state in ("stale", "disconnected") else value.quality
        await asyncio.sleep(0)

    def select() -> list[str]:
        named = sorted(filter(matcher(patterns), names))
        lines = [searchable((name, states.get(name, ""))) for name in named]
        return [named[index] for index in search.select(lines)]

    return await asyncio.to_thread(select)


@endpoint("PUT", "/v1/values", role="admin", body=dict[str, Scalar | Given])
@endpoint("PUT", "/v1/self/values", body=dict[str, Scalar | Given])
async def write(context: ApiContext, http: Http) -> SetResult:
    """Set values by name."""
    by = unit_of(context, http).instance if is_for_units(http.url.path) else await caller_of(http)
    readings, unread = parse_named(await content(http, BODY_BYTES_MAX))
    written = await context.unit_data.values.set(readings, by)
    return SetResult(written.taken, {**unread, **written.refused})


@endpoint("DELETE", "/v1/values", role="admin", query=("name*",))
async def forget(context: ApiContext, http: Http) -> SetResult:
    """Delete values."""
    return SetResult(await context.unit_data.values.forget(http.query_params.getlist("name")))


@endpoint("GET", "/v1/values/watch", role="admin", query=("name*",))
async def watch(context: ApiContext, http: Http) -> StreamingResponse:
    """Stream readings as newline-delimited JSON."""
    engine = context.unit_data.values
    if engine.statistics()["watches"] >= WATCHES_MAX:
        raise Unavailable("cannot watch values: too many active watchers")
    return StreamingResponse(
        _lines(context.unit_data, http.query_params.getlist("name")), media_type="application/jsonl"
    )


async def _lines(unit_data: UnitData, patterns: list[str]) -> AsyncIterator[bytes]:
    watches, watching = unit_data.watches, await unit_data.values.watch(patterns)
    watches.add(watching)
    try:
        while True:
            try:
                async with asyncio.timeout(KEEP_ALIVE_S):
                    changes = await watching.next()
            except TimeoutError:
                yield b"\n"
            except Unavailable:
                return  # the watch was closed: this process is exiting
            else:
                rated = unit_data.devices.with_states(changes.values)
                yield msgspec.json.encode(msgspec.structs.replace(changes, values=rated)) + b"\n"
    finally:
        watches.discard(watching)
        watching.close()
