"""Moving topics: on a node with topics of its own, a task that may move still uses the shared ones. So the topics that
its app declares are made there, too: no other node need have the app.

Who calls this: `shared_topics.py`. All other declared topics: `system/processes/declared_topics.py`.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

from headworks.core.deployed_apps import topics_of
from headworks.errors import Error
from headworks.host.process_log import log
from headworks.model.specs import TopicSpec
from headworks.model.state import State
from headworks.nodes.topic_place import TopicPlace, moves_with_position
from headworks.system.processes.declared_topics import with_converted_schemas

AGAIN_S = 2.0


class MovingTopics:
    """Declares them once for each configuration and storing node."""

    def __init__(self, home: str) -> None:
        self._home = Path(home)
        self._done: tuple[str, dict[str, TopicSpec]] = "", {}

    async def turn(self, state: State, place: TopicPlace) -> float | None:
        """One look; how long until the next one if nothing happens."""
        units = state.spec.units.values() if state.spec is not None and place.shared_address else ()
        apps = {unit.app for unit in units if moves_with_position(unit)} & state.deployments.keys()
        wanted = {name: one for app in apps for name, one in topics_of(state, state.deployments[app]).items()}
        if wanted and (place.node, wanted) != self._done:
            try:
                await asyncio.to_thread(self._declare, place.shared_address, wanted)
            except Error:  # the storing node is away; the trigger of the task says so
                return AGAIN_S
            self._done = place.node, wanted
        return None

    def _declare(self, address: str, wanted: dict[str, TopicSpec]) -> None:
        from headworks.streams.client.connect import connect
        from headworks.streams.client.topics import declare

        with connect(address, 0) as client:
            specs = [with_converted_schemas(self._home, one) for one in wanted.values()]
            for name, fault in declare(client, specs, embedded=True).items():
                log(f"the shared topic {name} is not as declared: {fault}")
