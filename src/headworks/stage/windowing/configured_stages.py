"""The platform's stages and nodes, as a window needs them to decide which writers to await."""

import json
from contextlib import suppress

from headworks.errors import NotFound, Unavailable
from headworks.stage.kafka.chain_state import Wiring
from headworks.unit.calls import Endpoint, call


class ConfiguredStages:
    """Keeps their last known state while the system process is unavailable."""

    def __init__(self, wiring: Wiring) -> None:
        self._stages = wiring
        self.nodes: dict[str, list[str] | None] | None = None  # see `OwnStage`

    def wiring(self) -> Wiring:
        """Refresh the state, and return the source topic of each stage by group, or "" for other sources."""
        endpoint = Endpoint(patience_s=0.0)
        if endpoint.path and endpoint.token:
            with suppress(Unavailable, NotFound):
                response = json.loads(call(endpoint, "GET", "/v1/self/stage"))
                self._stages = response.get("writers", {}) | response["wiring"]
                self.nodes = response.get("nodes") or self.nodes
        return self._stages

    @property
    def edge_nodes(self) -> list[str]:
        """The names of the edge nodes."""
        return [name for name, topics in (self.nodes or {}).items() if topics is not None]

    def may_write(self, node: str, topic: str) -> bool:
        """False for a removed node, and for an edge node that no longer has a unit that writes to the topic."""
        if self.nodes is None:
            return True
        topics = self.nodes.get(node, [])
        return topics is None or topic in topics
