"""The rows that a tab shows of the list of units. It is sent those that are new or have changed, and no others.

    {"rows": {"turn": 3, "filter": "pump", "show": "problems", "sort": "-restarts", "offset": 40, "limit": 60}}

is what the tab says, and what it gets now and after changes:

    {"type": "rows", "turn": 3, "offset": 40, "count": 312, "counts": {…}, "names": […], "units": […]}

`names` are the rows in their order, `units` those of them that the tab does not have as they are. `count` and `counts`
are those of `GET /v1/units`, which takes the same parameters.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from headworks.console.changes import KnownUnit
from headworks.model.unit_list import UnitQuery, select

ROWS_MAX = 500


class RowsQuery(UnitQuery, frozen=True):
    """Which part of the list, in which order. `turn` comes back with the answer. `node`: only its units."""

    node: str = ""
    turn: int = 0
    offset: int = 0
    limit: int = 100


class ShownRows:
    """What one tab shows, and what it knows of it."""

    def __init__(self) -> None:
        self._query = RowsQuery()
        self._ranks: dict[str, Any] = {}
        self._sent: dict[str, KnownUnit] = {}
        self._last: tuple[Any, ...] = ()

    def show(self, query: RowsQuery) -> None:
        """The tab shows something else. Units keep their places until the user chooses another order or filter."""
        query.check()
        before, self._query, self._last = self._query, query, ()
        if (before.filter, before.show, before.sort) != (query.filter, query.show, query.sort):
            self._ranks = {}

    @property
    def node(self) -> str:
        """Whose units the tab shows; empty for those of all nodes."""
        return self._query.node

    def changes(self, units: Iterable[KnownUnit]) -> dict[str, Any] | None:
        """What to tell the tab; None when it shows all as it is."""
        query = self._query
        chosen, counts = select(units, query, self._ranks)
        limit = max(1, min(query.limit, ROWS_MAX))
        offset = max(0, min(query.offset, len(chosen) - limit))
        part = chosen[offset : offset + limit]
        names = [one.name for one in part]
        rows = [one.row for one in part if self._sent.get(one.name) is not one]
        self._sent = {one.name: one for one in part}
        place = (offset, len(chosen), counts, names)
        if not rows and place == self._last:
            return None
        self._last = place
        return {
            "type": "rows", "turn": query.turn, "offset": offset, "count": len(chosen), "counts": counts,
            "names": names, "units": rows,
        }  # fmt: skip
