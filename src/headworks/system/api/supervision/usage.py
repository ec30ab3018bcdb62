"""The CPU and memory history of an instance, for the console's charts. The samples come from its reports."""

import asyncio

from msgspec import Struct

from headworks import names
from headworks.errors import Refused
from headworks.model.cluster.merged_response import NodeResponse
from headworks.model.supervision.resource_limits import ResourceLimits
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.supervision.units import unit_shape
from headworks.system.unit_data.unit_reports import KEPT, Reports, read


class UsageSample(Struct, frozen=True):
    """Usage at one instant; 100 percent is one CPU. Both values are null while nothing runs."""

    at: float
    cpu_percent: float | None = None
    rss_bytes: int | None = None


class UsageHistory(NodeResponse, frozen=True):
    """Response of GET /v1/usage/{name}. Unchanged samples may be omitted."""

    samples: list[UsageSample]
    current: UsageSample
    limits: ResourceLimits
    schema: str = "hw.usage/1"


@endpoint("GET", "/v1/usage/{name:path}", role="viewer", anywhere=True)
async def usage(context: ApiContext, http: Http) -> UsageHistory:
    """Get an instance's recent CPU and memory usage, and its limits."""
    snapshot = await context.snapshot(usage=True, of=[http.path_params["name"]])
    name, *others = names.resolve(http.path_params["name"], snapshot.state.instances)
    if others:
        raise Refused("cannot show the usage of several instances at once", hint=f"specify one, such as {name}")
    instance = snapshot.state.instances[name]
    unit, spec = unit_shape(snapshot, instance), snapshot.state.spec_of(instance)
    return UsageHistory(
        usage_samples(await asyncio.to_thread(read, context.unit_data.reporter.path(name))),
        UsageSample(snapshot.now.wall, unit.cpu_percent, unit.rss_bytes),
        (spec.resources if spec is not None else None) or ResourceLimits(),
    )


def usage_samples(reports: Reports) -> list[UsageSample]:
    """Return the latest measurements, with an empty sample at the end of each measured run."""
    measured = [report for report in reports.reports if report.kind == "resources"][-KEPT["resources"] :]
    ends = {report.run: report.report_time + 1 for report in measured}  # in case the exit report has expired
    ends |= {
        report.run: report.report_time for report in reports.reports if report.kind == "exit" and report.run in ends
    }
    latest = next((report for report in reversed(reports.reports) if report.kind in ("spawn", "exit")), None)
    if latest is not None and latest.kind == "spawn":
        ends.pop(latest.run, None)
    samples = [UsageSample(report.report_time, **report.report) for report in measured]
    return sorted([*samples, *map(UsageSample, ends.values())], key=lambda sample: sample.at)
