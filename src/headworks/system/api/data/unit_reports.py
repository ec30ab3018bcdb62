"""Endpoints for an instance's reports. `system/unit_data/unit_reports.py` maintains the file."""

import asyncio

from headworks import names
from headworks.errors import Refused
from headworks.model.report_limits import REPORT_BYTES_MAX
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import content, unit_of
from headworks.system.api.shapes import StoredId
from headworks.system.unit_data.unit_reports import Reports, read, reported


@endpoint("GET", "/v1/reports/{name:path}", role="admin")
async def reports(context: ApiContext, http: Http) -> Reports:
    """List the reports that an instance has made about itself, which are unrelated to `reports:`."""
    matches = names.resolve(http.path_params["name"], context.controller.state.instances)
    if len(matches) > 1:
        raise Refused(
            "cannot show the reports of several instances at once", hint=f"specify one of {', '.join(matches[:8])}"
        )
    return await asyncio.to_thread(read, context.unit_data.reporter.path(matches[0]))


@endpoint("GET", "/v1/self/reports")
async def own_reports(context: ApiContext, http: Http) -> Reports:
    """List the calling instance's reports."""
    return await asyncio.to_thread(read, context.unit_data.reporter.path(unit_of(context, http).instance))


@endpoint("POST", "/v1/self/reports", query=("id",), body=bytes)
async def report(context: ApiContext, http: Http) -> StoredId:
    """Store a report of arbitrary bytes. `id` is an idempotency key."""
    caller = unit_of(context, http)
    data = await content(http, REPORT_BYTES_MAX)
    entry = reported(data, caller.run, context.clock.now().wall, http.query_params.get("id", "")[:100])
    await context.unit_data.reporter.write(caller.instance, entry)
    return StoredId(entry.id)
