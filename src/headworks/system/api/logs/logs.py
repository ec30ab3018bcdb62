"""Serves the log lines that `hw logs` reads from files, for clients without access to those files."""

import asyncio
import re
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from operator import attrgetter
from pathlib import Path

from msgspec.structs import replace

from headworks import names
from headworks.errors import NotFound, Refused, Unavailable
from headworks.host.output.pages import PART_LINES_MAX, LogLine, LogPart, LogRange, part_query, read_part, shape
from headworks.host.output.reader import LogQuery, ReadBudget, read_logs
from headworks.host.output.removed_units import resolve_with_removed
from headworks.model.cluster.merged_response import MergedResponse, int_parameter
from headworks.model.supervision.unit_list import search_units
from headworks.names import instance_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import is_set, number

LINES_MAX = 10_000
TAIL = 100  # default
STDERR_LINES = 10
RUN_LINES = 5  # of a run that explains a state
STDERR_INSTANCES_MAX = 50
STDERR_BYTES_MAX = 2 * 1024 * 1024  # output searched for the lines of stderr or of one run
DISCONNECT_POLL_S = 1.0  # interval for detecting a disconnected client

_threads = ThreadPoolExecutor(4, "logs")  # separate from the threads for history, units and the store


class LogLines(MergedResponse, frozen=True):
    """Response of GET /v1/logs."""

    lines: list[LogLine]
    schema: str = "hw.logs/1"

    @classmethod
    def joined(cls, answers: Mapping[str, LogLines], here: str, query: Mapping[str, str]) -> LogLines:
        """Merge the nodes' lines by time, and apply the limit again."""
        merged = [replace(line, node=node) for node, response in answers.items() for line in response.lines]
        merged.sort(key=attrgetter("at"))
        if "tail" not in query and "since" in query:
            return cls(merged[:LINES_MAX])
        tail = int_parameter(query, "tail")
        count = TAIL if tail is None else tail
        return cls(merged[-count:] if count else [])


@endpoint(
    "GET",
    "/v1/logs",
    role="viewer",
    query=("name*", "filter", "grep", "stream", "run", "previous", "redacted"),
    numbers=("tail", "since", "until"),
    anywhere=True,
)
async def logs(context: ApiContext, http: Http) -> LogLines:
    """Read unit logs.

    The newest `tail` lines, or the first ones since an instant. `filter` has search terms for the instance name.
    """
    query = http.query_params
    instances = resolve_with_removed(context.home, query.getlist("name"), context.controller.state.instances)
    if terms := query.get("filter"):
        instances = tuple(search_units(terms, instances or context.controller.state.instances))
        if not instances:
            return LogLines([])
    try:
        grep = re.compile(query["grep"].encode()) if "grep" in query else None
    except re.error as error:
        raise Refused(f"cannot use grep={query['grep']!r}: {error}") from None
    log_query = LogQuery(
        since=number(http, "since", 0, float("inf")) if "since" in query else None,
        until=number(http, "until", 0, float("inf")) if "until" in query else None,
        tail=int(number(http, "tail", TAIL, LINES_MAX)) if "tail" in query or "since" not in query else None,
        grep=grep,
        stream=query.get("stream"),
        run=query.get("run") or names.named_run(query.getlist("name"), instances),
        previous=is_set(http, "previous"),
        redact=await redactor_for(context, http),
    )
    return LogLines(await _read_for(http, context.home, instances, log_query))


@endpoint(
    "GET",
    "/v1/logs/{name:path}",
    role="viewer",
    query=("find", "stream", "level", "redacted"),
    numbers=("before", "after", "since", "limit"),
    anywhere=True,
)
async def log_part(context: ApiContext, http: Http) -> LogPart:
    """Read a page of an instance's log: the latest lines, or those `before` or `after` an offset.

    `since` selects the first lines from a time, `find` matches a substring regardless of case and accents, and `level`
    sets the minimum severity.
    """
    query, home = http.query_params, Path(context.home)
    name = resolve_with_removed(home, [http.path_params["name"]], context.controller.state.instances)[0]
    log_query = part_query(
        query.get("find"), query.get("stream"), query.get("level"), await redactor_for(context, http)
    )
    log_range = LogRange(
        before=int(number(http, "before", 0, 2**62)) if "before" in query else None,
        after=int(number(http, "after", 0, 2**62)) if "after" in query else None,
        since=number(http, "since", 0, 2**40) if "since" in query else None,
        limit=int(number(http, "limit", 200, PART_LINES_MAX)),
    )
    return await in_thread(http, lambda: read_part(home, name, log_query, log_range), log_query)


def _read(home: Path, instances: list[str], log_query: LogQuery) -> list[LogLine]:
    try:
        return [shape(log_query.shown(line)) for line in islice(read_logs(home, instances, log_query), LINES_MAX)]
    except NotFound:
        return []  # it never ran


async def _read_for(http: Http, home: str, instances: tuple[str, ...], log_query: LogQuery) -> list[LogLine]:
    return await in_thread(http, lambda: _read(Path(home), list(instances), log_query), log_query)


async def in_thread[Found](http: Http, read: Callable[[], Found], query: LogQuery) -> Found:
    """Run `read` in the thread pool for logs, and abort it if the client disconnects."""
    reading = asyncio.get_running_loop().run_in_executor(_threads, read)
    try:
        while not (await asyncio.wait([reading], timeout=DISCONNECT_POLL_S))[0] and not await http.is_disconnected():
            pass
        if not reading.done():
            raise Unavailable("cannot continue reading: the client has disconnected")
        return reading.result()
    finally:
        query.effort.end()


async def stderr_tail(http: Http, home: str, instances: tuple[str, ...]) -> list[str]:
    """The newest lines that these instances wrote to stderr, if they are in the newest part of their output."""
    instances = instances[:STDERR_INSTANCES_MAX]
    query = LogQuery(tail=STDERR_LINES, stream="stderr", effort=ReadBudget(STDERR_BYTES_MAX))
    return [line.text for line in await _read_for(http, home, instances, query)]


async def run_output(http: Http, home: str, run: str) -> list[str]:
    """The last lines that a run wrote to stdout and stderr."""
    query = LogQuery(tail=RUN_LINES, run=run, unread=True, effort=ReadBudget(STDERR_BYTES_MAX))
    return [line.text for line in await _read_for(http, home, (instance_of(run),), query)]
