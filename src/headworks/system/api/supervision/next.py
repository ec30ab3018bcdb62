"""Upcoming scheduled times, for `hw next`. They are computed in `views/upcoming.py`."""

import asyncio
from collections.abc import Mapping
from operator import attrgetter

from msgspec import structs

from headworks import names
from headworks.model.cluster.merged_response import MergedResponse, int_parameter
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import is_set, number
from headworks.system.views.upcoming import FIRINGS_MAX, TIME_MAX, Firing, Range, next_of_each, upcoming

COUNT = 10  # default
EPSILON_S = 1e-3  # makes `since` inclusive, because a `Range` excludes its start


class Next(MergedResponse, frozen=True):
    """Response of GET /v1/next."""

    firings: list[Firing]
    schema: str = "hw.next/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Next], here: str, query: Mapping[str, str]) -> Next:
        """Merge the nodes' firings by time and keep the first `count`."""
        merged = [
            structs.replace(firing, node=node) for node, response in answers.items() for firing in response.firings
        ]
        count = int_parameter(query, "count")
        return cls(sorted(merged, key=attrgetter("at"))[: COUNT if count is None else count])


@endpoint(
    "GET",
    "/v1/next",
    role="viewer",
    query=("name*", "suppressed", "each"),
    numbers=("count", "since", "until"),
    anywhere=True,
)
async def firings(context: ApiContext, http: Http) -> Next:
    """List scheduled times from `since` to `until` inclusive; `suppressed=1` includes suppressed ones.

    `each=1` returns only the next time of each unit.
    """
    snapshot = await context.snapshot()
    instances = names.resolve_all(http.query_params.getlist("name"), snapshot.state.instances)
    since = number(http, "since", snapshot.now.wall, TIME_MAX)
    period = Range(
        since=since - EPSILON_S if "since" in http.query_params else since,
        until=number(http, "until", TIME_MAX, TIME_MAX),
        count=int(number(http, "count", COUNT, FIRINGS_MAX)),
        units=frozenset(snapshot.state.instances[name].unit for name in instances) if instances else None,
        suppressed=is_set(http, "suppressed"),
    )
    find = next_of_each if is_set(http, "each") else upcoming
    return Next(await asyncio.to_thread(find, snapshot.state, snapshot.now, period))
