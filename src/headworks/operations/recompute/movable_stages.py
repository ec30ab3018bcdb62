"""Adds the stages that run on other nodes, but could as well run here, to the configuration of a repair.

They use the cluster's topics, and must reach their databases from any node. Their files exist only where they run.
"""

from msgspec import convert
from msgspec.structs import replace

from headworks.client import Client
from headworks.connector_api.registry import local_path
from headworks.errors import Error
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.system.runs.spawn_request import Installation, expand


def with_movable_stages(client: Client, platform: PlatformSpec) -> PlatformSpec:
    """Omits the targets that are files, and the stages whose secrets this node lacks."""
    added = dict[str, UnitSpec]()
    for unit in convert(client.call("GET", "/v1/releases/movable-stages")["stages"], list[UnitSpec]):
        assert unit.stage is not None
        try:
            expand(Installation(str(client.home), secret=b""), platform, unit, f"{unit.full_name}#0")
        except Error:
            continue
        if targets := tuple(target for target in unit.stage.targets if not local_path(target)):
            added[unit.full_name] = replace(unit, stage=replace(unit.stage, targets=targets))
    return replace(platform, units=platform.units | added)
