"""Keeps the change history current: collects pending changes, and adds the failures of accepted ones."""

import asyncio
import time
from contextlib import suppress
from functools import cache

import msgspec
from starlette.responses import Response

from headworks.errors import Error, NotFound
from headworks.foundation.durations import backoff_s
from headworks.model.changes import ChangeRecord
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Endpoint, Http, endpoints
from headworks.system.api.events.recording import attribute, origin_in, record_plan
from headworks.system.api.forwarding import all_nodes

DELAY_S_MIN, DELAY_S_MAX = 1.0, 300.0
RETRY_S_MAX = 5.0


async def follow_changes(context: ApiContext) -> None:
    """Run until cancelled. It sleeps unless a request is open or the journal is unwritable."""
    changes, attempts = context.changes, 1
    while True:
        grew = changes.grew
        await catch_up(context, other_nodes=True)
        delay_s = backoff_s(attempts, DELAY_S_MIN, RETRY_S_MAX if changes.has_unwritten else DELAY_S_MAX)
        try:
            async with asyncio.timeout(delay_s if changes.accepted or changes.has_unwritten else None):
                await grew.wait()
            attempts = 1
            await asyncio.sleep(DELAY_S_MIN)
        except TimeoutError:
            attempts += 1


async def catch_up(context: ApiContext, *, other_nodes: bool = False) -> None:
    """Record everything that has ended. Requests on `other_nodes` may take long to look up."""
    changes = context.changes
    async with changes.catching_up:
        await changes.collect()
        while context.startup_configs:
            applied = context.startup_configs.pop()
            request, origin = applied.request, origin_in(applied.origin)
            record = ChangeRecord(
                request.id, request.at, request.by, "apply", "done", request=request.id, git=origin.git
            )
            record.plan = await record_plan(context, applied.old, applied.new, is_applied=True)
            attribute(record, origin)
            await changes.add(record)
    for id, record in list(changes.accepted.items()):
        if other_nodes or "@" not in id:
            with suppress(Error):  # retried later
                await _settle(context, id, record)


async def _settle(context: ApiContext, id: str, record: ChangeRecord) -> None:
    http = Http({"type": "http", "path_params": {"id": id}, "query_string": b"", "headers": []})
    try:
        response = await all_nodes.answer(context, _request_endpoint(), http)
    except NotFound:
        context.changes.accepted.pop(id, None)
        return
    content = response.body if isinstance(response, Response) else msgspec.json.encode(response)
    request = msgspec.json.decode(content)["requests"][0]
    if request["status"] == "failed":
        failure = {"outcome": "failed", "error": request["result"], "at": request["ended_at"] or time.time()}
        await context.changes.add(msgspec.structs.replace(record, id=f"{record.id}-failed", **failure))
    if request["status"] != "open":
        context.changes.accepted.pop(id, None)


@cache
def _request_endpoint() -> Endpoint:
    return next(declared for declared in endpoints() if declared.path == "/v1/requests/{id}")
