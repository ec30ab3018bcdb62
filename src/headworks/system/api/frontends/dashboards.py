"""The definitions of the console's dashboards."""

import msgspec

from headworks.model.history.dashboards import DashboardSpec
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint


class Dashboards(msgspec.Struct, frozen=True):
    """Response of GET /v1/dashboards."""

    dashboards: list[DashboardSpec]
    schema: str = "hw.dashboards/1"


@endpoint("GET", "/v1/dashboards", role="viewer")
async def dashboards(context: ApiContext, http: Http) -> Dashboards:
    """List the configured dashboards."""
    spec = context.controller.state.spec
    return Dashboards(list(spec.dashboards) if spec is not None else [])
