"""The applied configuration of this node, for commands that look up a stage or a report."""

import msgspec

from headworks.client import Client
from headworks.config.reading.suggestions import did_you_mean
from headworks.errors import NotFound
from headworks.model.history.reports import ReportSpec
from headworks.model.specs import PlatformSpec


def applied_spec(client: Client) -> PlatformSpec:
    """Includes deployed apps. Empty on a node that has joined a cluster and has no configuration."""
    spec = client.config(everything=True)["spec"]
    return msgspec.convert(spec, PlatformSpec) if spec else PlatformSpec("", {})


def report_named(platform: PlatformSpec, name: str) -> ReportSpec:
    """Raises NotFound."""
    reports = {report.name: report for report in platform.reports}
    if name not in reports:
        hint = did_you_mean(name, reports, "reports") if reports else "add `reports:` to the platform.yaml of this node"
        raise NotFound(f"cannot find the report {name[:80]}", hint=hint)
    return reports[name]
