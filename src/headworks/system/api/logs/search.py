"""Searches the output of all units, for clients without access to the files. See `host/output/search.py`."""

from pathlib import Path

from headworks.host.output.pages import PART_LINES_MAX, part_query
from headworks.host.output.search import LogSearch
from headworks.host.output.search import search as search_logs
from headworks.model.supervision.unit_list import search_units
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.logs.logs import in_thread
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import number


@endpoint(
    "GET",
    "/v1/search",
    role="viewer",
    query=("find", "stream", "level", "filter", "cursor", "redacted"),
    numbers=("limit",),
    anywhere=True,
)
async def search(context: ApiContext, http: Http) -> LogSearch:
    """Search logs and return the latest matching lines of each instance.

    `find`, `stream` and `level` work as for one instance, and `filter` has search terms for the instance name. A long
    search is paginated: continue with the response's `cursor`.
    """
    query, home = http.query_params, Path(context.home)
    log_query = part_query(
        query.get("find"), query.get("stream"), query.get("level"), await redactor_for(context, http)
    )
    instances = search_units(query.get("filter", ""), context.controller.state.instances)
    limit, cursor = int(number(http, "limit", 5, PART_LINES_MAX)), query.get("cursor", "")
    return await in_thread(http, lambda: search_logs(home, instances, log_query, cursor=cursor, limit=limit), log_query)
