"""One stage with its source, targets and progress, for its page in the console."""

import msgspec

from headworks import names
from headworks.connector_api.registry import shown_address
from headworks.errors import NotFound
from headworks.model.cluster.merged_response import NodeResponse
from headworks.model.stage.specs import TargetState
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint


class StageDetail(NodeResponse, frozen=True):
    """Response of GET /v1/stages/{name}. Addresses have no credentials, and `progress` is empty unless it runs."""

    source: str
    targets: list[str]
    lookups: dict[str, str]
    progress: list[TargetState]
    schema: str = "hw.stage/1"


@endpoint("GET", "/v1/stages/{name:path}", role="viewer", anywhere=True)
async def stage_detail(context: ApiContext, http: Http) -> StageDetail:
    """Get the source, targets and record counts of a stage."""
    state = context.controller.state
    instance = names.resolve(http.path_params["name"], state.instances)[0]
    unit = state.unit(instance)
    if unit is None or unit.stage is None:
        raise NotFound(f"cannot find a stage named {names.short(instance)}", hint="list units with `hw ps`")
    reports = context.unit_data.stage_targets().get(instance, ())
    return StageDetail(
        source=shown_address(unit.stage.source),
        targets=[shown_address(target) for target in unit.stage.targets],
        lookups={table: shown_address(address) for table, address in unit.stage.lookups.items()},
        progress=[msgspec.structs.replace(report, alarms=None) for report in reports],
    )
