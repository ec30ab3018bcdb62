"""The inventory of nodes, for `hw node show` and the console."""

import asyncio
from collections.abc import Mapping
from typing import Self

from headworks.host.machine.inventory import read_inventory
from headworks.model.cluster.inventory import Inventory
from headworks.model.cluster.merged_response import MergedResponse
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.cluster.apps.capabilities import probe_capabilities


class InventoryList(MergedResponse, frozen=True):
    """Response of GET /v1/inventory."""

    nodes: list[Inventory]
    schema: str = "hw.inventory/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Self], here: str, query: Mapping[str, str]) -> Self:
        return cls([node for name in sorted(answers) for node in answers[name].nodes])


@endpoint("GET", "/v1/inventory", role="viewer", anywhere=True)
async def inventory(context: ApiContext, http: Http) -> InventoryList:
    """Get a node's hardware, operating system and capabilities."""
    name = context.nodes.identity.name if context.nodes.identity is not None else ""
    return InventoryList([await asyncio.to_thread(lambda: read_inventory(name, probe_capabilities()))])
