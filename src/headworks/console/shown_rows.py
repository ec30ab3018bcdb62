"""Tracks a tab's visible rows of the unit list, so that it is sent only new and changed ones.

    {"rows": {"turn": 3, "filter": "pump", "show": "problems", "sort": "-restarts", "offset": 40, "limit": 60}}

is the tab's request. It receives this immediately and after each change:

    {"type": "rows", "turn": 3, "offset": 40, "count": 312, "counts": {…}, "names": […], "units": […]}

`names` lists the rows in order, and `units` holds those that the tab lacks or has outdated. `count` and `counts`
are as in `GET /v1/units`, which takes the same parameters.
"""

from collections.abc import Iterable
from typing import Any

from headworks.console.changes import KnownUnit
from headworks.model.supervision.unit_list import UnitQuery, select

ROWS_MAX = 500


class RowsQuery(UnitQuery, frozen=True):
    """A page of the sorted list. `turn` is echoed in the response, and `node` restricts the list to one node."""

    node: str = ""
    turn: int = 0
    offset: int = 0
    limit: int = 100


class ShownRows:
    """One tab's query, and the rows that it has been sent."""

    def __init__(self) -> None:
        self._query = RowsQuery()
        self._ranks: dict[str, Any] = {}
        self._sent: dict[str, KnownUnit] = {}
        self._last: tuple[Any, ...] = ()

    def show(self, query: RowsQuery) -> None:
        """Switch to a new query. Units keep their positions until the sort order or filter changes."""
        query.check()
        before, self._query, self._last = self._query, query, ()
        if (before.filter, before.show, before.sort) != (query.filter, query.show, query.sort):
            self._ranks = {}

    @property
    def node(self) -> str:
        """The node whose units the tab shows; empty for all nodes."""
        return self._query.node

    def changes(self, units: Iterable[KnownUnit]) -> dict[str, Any] | None:
        """Return the update for the tab, or None if it is up to date."""
        query = self._query
        selected, counts = select(units, query, self._ranks)
        limit = max(1, min(query.limit, ROWS_MAX))
        offset = max(0, min(query.offset, len(selected) - limit))
        page = selected[offset : offset + limit]
        names = [unit.name for unit in page]
        rows = [unit.row for unit in page if self._sent.get(unit.name) is not unit]
        self._sent = {unit.name: unit for unit in page}
        view = (offset, len(selected), counts, names)
        if not rows and view == self._last:
            return None
        self._last = view
        return {
            "type": "rows", "turn": query.turn, "offset": offset, "count": len(selected), "counts": counts,
            "names": names, "units": rows,
        }  # fmt: skip
