"""Searches the output of many instances for the newest matching lines of each.

Instances are searched in turn, under a time limit. A large search is thus paginated, and each response has a cursor.
"""

import time
from bisect import bisect_left
from collections.abc import Iterable, Mapping
from pathlib import Path

from msgspec import Struct

from headworks.errors import Refused
from headworks.host.output.pages import LogLine, page_before, shape
from headworks.host.output.reader import LogQuery
from headworks.model.cluster.merged_response import MergedResponse

TIME_BUDGET_S = 0.5  # no further instance is started after this time
LINES_MAX = 100  # of one instance


class LogHits(Struct, frozen=True):
    """The newest matching lines of an instance. `more` is set if there are older ones."""

    name: str
    lines: list[LogLine]
    more: bool


class LogSearch(MergedResponse, frozen=True):
    """The response of GET /v1/search. `searched` of `count` instances are complete.

    Pass `cursor` to continue; it is empty at the end. A large log may have hits in several responses, newest first.
    """

    hits: list[LogHits]
    searched: int
    count: int
    cursor: str
    schema: str = "hw.log_search/1"

    @classmethod
    def joined(cls, responses: Mapping[str, LogSearch], local_node: str, query: Mapping[str, str]) -> LogSearch:
        """Accept one node's response, and strip the node suffix from a cursor that is an instance name."""
        (node, response), *others = responses.items()
        if others:
            raise Refused(
                "cannot search several nodes at once: cursors are specific to a node",
                hint="query each node separately with the `node` parameter",
            )
        return cls(response.hits, response.searched, response.count, response.cursor.removesuffix(f"@{node}"))


def search(home: Path, names: Iterable[str], log_query: LogQuery, *, cursor: str = "", limit: int = 5) -> LogSearch:
    """Search these instances from `cursor` on, until the time limit of one response."""
    ordered, limit = sorted(names), max(1, min(limit, LINES_MAX))
    begin, _, offset = cursor.partition("@")
    if offset and not offset.isdecimal():
        raise Refused(f"cannot use cursor={cursor[:100]!r}", hint="pass the cursor from the previous response")
    index = bisect_left(ordered, begin)
    before = int(offset) if offset and ordered[index : index + 1] == [begin] else None
    deadline, hits = time.monotonic() + TIME_BUDGET_S, list[LogHits]()
    while index < len(ordered):
        page = page_before(home, ordered[index], log_query, before, limit + 1)
        has_more = len(page.lines) > limit
        if page.lines:
            hits.append(
                LogHits(ordered[index], [shape(log_query.shown(line)) for line in page.lines[-limit:]], has_more)
            )
        if not has_more and page.begin > page.first:
            return LogSearch(hits, index, len(ordered), f"{ordered[index]}@{page.begin}")
        index, before = index + 1, None
        if time.monotonic() >= deadline or not log_query.effort.may_continue:
            break
    return LogSearch(hits, index, len(ordered), ordered[index] if index < len(ordered) else "")
