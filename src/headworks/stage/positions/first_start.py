"""Tells a stage's first start from a position that has vanished, by what the home remembers (`stage/memory.py`)."""

from __future__ import annotations

from collections.abc import Mapping

from headworks.connectors.table import SOURCES
from headworks.stage import memory, notes
from headworks.stage.chain_state import id_of
from headworks.stage.interface import Position
from headworks.stage.positions.claims import Claim, digest
from headworks.stage.route import Route


class FirstStart:
    """For one route. A source that was recreated or replaced is a first start; a new target is one too."""

    def __init__(self, route: Route) -> None:
        self._route = route
        self._key = self._table = ""  # the key is empty once the position is remembered

    def opened(
        self, source: str, positions: Mapping[int, Position], claim: Claim | None = None, *, is_fork: bool = False
    ) -> None:
        """Report an incident if there are no positions although there were some. `claim` identifies a table."""
        route = self._route
        if not SOURCES[route.source.kind].replayable:
            return
        key = f"position:{digest(route.target_group, source)}"
        self._table = digest(claim.table, claim.by, claim.location) if claim and not route.source.in_kafka else ""
        if not (positions or is_fork) and (before := memory.recall(key)) and self._has_vanished(source, before):
            effect = "skipped" if route.spec.start == "newest" else "delivered again"
            route.report(
                f"the position in {source} for {route.target.shown} has vanished, so the stage starts anew; "
                f"records may be {effect}"
            )
        self._key = key
        self.stored(positions)

    def _has_vanished(self, source: str, before: str) -> bool:
        """A topic has a copy of the position, from which the stage can continue."""
        route = self._route
        if not route.source.in_kafka:
            return before == self._table
        with route.client(route.source) as client:
            has_copy = any(topic == source for topic, _ in client.committed(route.source_group))
            return not has_copy and before == f"topic {id_of(client, source)[0]}"

    def stored(self, positions: Mapping[int, Position]) -> None:
        """The target has these positions."""
        if self._key and positions:
            note = next(iter(positions.values())).note
            memory.remember(self._key, self._table or f"topic {notes.topic_id(note)}")
            self._key = ""
