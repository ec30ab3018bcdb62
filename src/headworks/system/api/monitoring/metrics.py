"""Metrics of the state, the topics and the machine's health, in the Prometheus text format and base units.

`METRICS` lists each one with its type and help text. The reference in the docs is generated from it.
"""

import asyncio
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from starlette.responses import PlainTextResponse

import headworks
from headworks.core.releases.deployed_apps import failed_release, release_name
from headworks.errors import Error
from headworks.host.platform_versions import Versions, versions_of
from headworks.model.releases.releases import OF_PLATFORM
from headworks.model.state import Instance
from headworks.model.supervision.resource_limits import ResourceLimits
from headworks.streams.broker.usage import Usage, read_usage
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.streaming import stages
from headworks.system.health.metrics import METRICS as HEALTH_METRICS
from headworks.system.health.metrics import Sample, samples
from headworks.system.processes.broker import Broker
from headworks.system.processes.declared_topics import DeclaredTopics
from headworks.system.proxy import traffic
from headworks.system.views.snapshot import Snapshot, counts, is_met
lazy from headworks.streams.client import group_offsets
lazy from headworks.streams.client.connect import ClusterAddress, connect
lazy from headworks.streams.client.interface import END

LIMIT_METRICS = {
    "headworks_unit_memory_limit_bytes": ("gauge", "`limits.memory` of the run"),
    "headworks_unit_cpu_limit_ratio": ("gauge", "`limits.cpus` of the run, in cores"),
    "headworks_unit_pids_limit": ("gauge", "`limits.pids` of the run"),
    "headworks_unit_pids": ("gauge", "Processes and threads in the run's cgroup"),
    "headworks_unit_oom_kills_total": ("counter", "Runs killed for lack of memory"),
    "headworks_unit_cpu_throttled_seconds_total": ("counter", "Time during which the run was held to its CPU limit"),
    "headworks_unit_forks_denied_total": ("counter", "New processes and threads denied by the run's limit"),
}

METRICS = {
    "headworks_conditions": ("gauge", "Current conditions, except those that are expected to pass; 0 when healthy"),
    "headworks_condition": ("gauge", "Always 1; labelled with the ID and kind of one of those conditions"),
    "headworks_unit_up": ("gauge", "1 while the instance is ready"),
    "headworks_unit_as_wanted": ("gauge", "1 if the instance is in its desired state"),
    "headworks_unit_restarts_total": ("counter", "Restarts after a failure since the platform started"),
    "headworks_unit_cpu_ratio": ("gauge", "CPU usage, in cores"),
    "headworks_unit_memory_bytes": ("gauge", "Resident memory of all processes of the run"),
    **LIMIT_METRICS,
    "headworks_log_dropped_bytes_total": ("counter", "Output bytes dropped since the system process started"),
    "headworks_values_dropped_total": ("counter", "Readings dropped by a unit or before reaching Redis"),
    "headworks_units": ("gauge", "Instances by state"),
    "headworks_pool_slots": ("gauge", "Maximum number of concurrent runs in the pool"),
    "headworks_pool_used_slots": ("gauge", "Pool slots in use"),
    "headworks_pool_waiting": ("gauge", "Instances waiting for a pool slot"),
    "headworks_requests_open": ("gauge", "Requests in progress"),
    "headworks_app_rolled_back": ("gauge", "1 if the app runs an older release after a rollback"),
    "headworks_app_upgrading": ("gauge", "1 while a deployment of the app is in progress"),
    "headworks_version": ("gauge", "Always 1; labelled with the running Headworks version"),
    "headworks_platform_start": ("gauge", "Number of platform starts"),
    "headworks_boot_up": ("gauge", "1 if the boot process is responding"),
    "headworks_broker_up": ("gauge", "1 if the embedded broker or the external Kafka cluster is available"),
    "headworks_broker_restarts_total": ("counter", "Exits of the embedded broker since the system process started"),
    "headworks_topic_as_declared": ("gauge", "1 if the topic matches its declaration"),
    "headworks_topic_next_offset": ("gauge", "Offset of the next record written to the partition"),
    "headworks_group_lag_records": ("gauge", "Consumer group lag in the partition, in records"),
    "headworks_broker_limit": ("gauge", "Connection or partition limit of the embedded broker"),
    "headworks_broker_used": ("gauge", "Connections or partitions in use on the embedded broker"),
    "headworks_broker_user_quota_bytes_per_second": ("gauge", "Produce or fetch quota of the user"),
    "headworks_broker_user_bytes_total": ("counter", "Bytes produced or fetched by the user since the broker started"),
    "headworks_broker_user_delayed_seconds_total": ("counter", "Time for which the user was throttled by a quota"),
    **stages.METRICS,
    **traffic.METRICS,
    "headworks_commits_total": ("counter", "Commits to the store"),
    "headworks_commit_seconds_total": ("counter", "Time spent waiting for the store"),
    "headworks_loop_turns_total": ("counter", "Iterations of the control loop"),
    **HEALTH_METRICS,
}


def reference() -> str:
    """The table of docs/reference/metrics.md. A name implies its type, because only counters end in `_total`."""
    rows = "".join(f"| `{name}` | {help_text} |\n" for name, (_, help_text) in METRICS.items())
    return f"| Metric | Description |\n|---|---|\n{rows}"


@endpoint("GET", "/metrics", role="admin")
@endpoint("GET", "/v1/metrics", role="admin")
async def metrics(context: ApiContext, http: Http) -> PlainTextResponse:
    """Get metrics in the Prometheus text format."""
    totals = {
        "headworks_commits_total": context.state_store.commits,
        "headworks_commit_seconds_total": context.state_store.commit_s,
        "headworks_loop_turns_total": context.controller.turns,
    }
    versions = await asyncio.to_thread(versions_of, context.home)
    conditions = [condition for condition in await context.survey.current() if not condition.pending]
    health = samples(await context.health.measure(), context.health.machine)
    more = [*await _topic_samples(context.broker, context.topics), *health, *_version_samples(versions)]
    more += [*stages.samples(context), *context.proxy.traffic.samples(), ("headworks_conditions", {}, len(conditions))]
    more += [("headworks_condition", {"id": condition.id, "kind": condition.kind}, 1) for condition in conditions]
    for where, count in context.unit_data.dropped_values().items():
        more.append(("headworks_values_dropped_total", {"where": where}, count))
    if context.broker.state == "up":
        more += _usage_samples(read_usage(Path(context.home)))
    body = text(await context.snapshot(usage=True), totals, more)
    return PlainTextResponse(body, media_type="text/plain; version=0.0.4")


def text(snapshot: Snapshot, totals: Mapping[str, float], more: Iterable[Sample] = ()) -> str:
    """Render all metrics. `totals` and `more` add the unlabelled and labelled values that are not in the state."""
    lines: dict[str, list[str]] = {name: [] for name in METRICS}
    for name, labels, value in more:
        lines[name].append(_line(labels, value))
    for name, instance in sorted(snapshot.state.instances.items()):
        spec = snapshot.state.unit(instance.unit)
        labels = {"unit": instance.unit, "instance": name, "version": spec.version if spec is not None else ""}
        lines["headworks_unit_up"].append(_line(labels, instance.status in {"ready", "reloading"}))
        lines["headworks_unit_as_wanted"].append(_line(labels, is_met(instance, spec.kind if spec else "service")))
        lines["headworks_unit_restarts_total"].append(_line(labels, instance.restarts))
        cpu_percent, rss_bytes = snapshot.usage.get(instance.run.id, (None, None)) if instance.run else (None, None)
        if cpu_percent is not None:
            lines["headworks_unit_cpu_ratio"].append(_line(labels, cpu_percent / 100))
        if rss_bytes is not None:
            lines["headworks_unit_memory_bytes"].append(_line(labels, rss_bytes))
        for metric, value in _limit_values(snapshot, instance):
            lines[metric].append(_line(labels, value))
    for name, lost in sorted(snapshot.dropped.items()):
        lines["headworks_log_dropped_bytes_total"].append(_line({"instance": name}, lost))
    for status, count in sorted(counts(snapshot).items()):
        lines["headworks_units"].append(_line({"found": status}, count))
    for pool, use in sorted(snapshot.state.pools.items()):
        lines["headworks_pool_slots"].append(_line({"pool": pool}, use.slots))
        lines["headworks_pool_used_slots"].append(_line({"pool": pool}, len(use.running)))
        lines["headworks_pool_waiting"].append(_line({"pool": pool}, len(use.waiting)))
    for app, deployment in sorted(snapshot.state.deployments.items()):
        labels = {"app": app, "release": release_name(snapshot.state, app)}
        is_rolled_back = failed_release(snapshot.state, app) is not None
        lines["headworks_app_rolled_back"].append(_line(labels, is_rolled_back))
        lines["headworks_app_upgrading"].append(_line(labels, deployment.rollout is not None))
    totals = {
        "headworks_requests_open": sum(request.status == "open" for request in snapshot.state.requests.values()),
        "headworks_platform_start": snapshot.state.platform_start,
        "headworks_boot_up": snapshot.boot_up,
        **totals,
    }
    for name, value in totals.items():
        lines[name].append(_line({}, value))
    return "".join(_family(name, family_lines) for name, family_lines in lines.items() if family_lines)


def _family(name: str, lines: Iterable[str]) -> str:
    kind, help_text = METRICS[name]
    return f"# HELP {name} {help_text}\n# TYPE {name} {kind}\n" + "".join(f"{name}{line}\n" for line in lines)


def _line(labels: Mapping[str, str], value: float) -> str:
    inside = ",".join(f'{name}="{_escape(text)}"' for name, text in labels.items())
    return f"{{{inside}}} {float(value):.17g}" if inside else f" {float(value):.17g}"


def _escape(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def _version_samples(versions: Versions | None) -> Iterator[Sample]:
    """Yield the version metrics, which treat Headworks itself as an app."""
    current = versions.get(versions.current) if versions is not None else None
    name = current.name if current is not None else headworks.__version__
    yield "headworks_version", {"version": name}, 1
    if versions is not None and current is not None:
        labels = {"app": OF_PLATFORM, "release": name}
        yield "headworks_app_rolled_back", labels, versions.rejected is not None
        yield "headworks_app_upgrading", labels, current.state == "trial"


def _usage_samples(usage: Usage) -> Iterator[Sample]:
    for limit in usage.limits:
        yield "headworks_broker_limit", {"resource": limit.name}, limit.limit
        yield "headworks_broker_used", {"resource": limit.name}, limit.used
    for quota in usage.quotas:
        labels = {"user": quota.user, "direction": quota.direction}
        if quota.quota is not None:
            yield "headworks_broker_user_quota_bytes_per_second", labels, quota.quota
        yield "headworks_broker_user_bytes_total", labels, quota.bytes
        yield "headworks_broker_user_delayed_seconds_total", labels, quota.delayed_s


async def _topic_samples(broker: Broker, topics: DeclaredTopics) -> list[Sample]:
    """Query the broker for the metrics of topics and consumer groups."""
    offsets: list[Sample] = []
    if broker.state in ("up", "external"):
        with suppress(Error):
            offsets = await asyncio.to_thread(lambda: _offsets(broker.place()))
    declared = [("headworks_topic_as_declared", {"topic": name}, name not in topics.faults) for name in topics.specs]
    return [
        ("headworks_broker_up", {}, bool(offsets) or broker.state == "up"),
        ("headworks_broker_restarts_total", {}, broker.process.restarts),
        *declared,
        *offsets,
    ]


def _offsets(address: ClusterAddress) -> list[Sample]:
    """Fetch end offsets and consumer lag. Blocking."""
    with connect(address, 0.0) as cluster:
        partitions = [(name, part.number) for name, topic in cluster.topics().items() for part in topic.partitions]
        ends, _ = cluster.offsets_and_damage(
            [partition for partition in partitions if not partition[0].startswith("__")], END
        )
        lags = group_offsets.lags(cluster, group_offsets.readers(cluster))
    metric_samples: list[Sample] = []
    for (topic, number), end in ends.items():
        metric_samples.append(("headworks_topic_next_offset", {"topic": topic, "partition": str(number)}, end))
    for lag in lags:
        labels = {"group": lag.group, "topic": lag.topic, "partition": str(lag.partition)}
        metric_samples.append(("headworks_group_lag_records", labels, lag.records))
    return metric_samples


def _limit_values(snapshot: Snapshot, instance: Instance) -> Iterator[tuple[str, float]]:
    """Yield the name and value of each metric that applies to the instance."""
    unit = snapshot.state.spec_of(instance)
    limits = unit.resources if unit and unit.resources else ResourceLimits()
    values = {
        "headworks_unit_memory_limit_bytes": limits.memory_bytes,
        "headworks_unit_cpu_limit_ratio": limits.cpus,
        "headworks_unit_pids_limit": limits.pids,
    }
    if limits.memory_bytes or instance.oom_kills:
        values["headworks_unit_oom_kills_total"] = instance.oom_kills
    if usage := snapshot.cgroup_of(instance):
        values["headworks_unit_pids"] = usage.pids
        values["headworks_unit_cpu_throttled_seconds_total"] = usage.throttled_s
        values["headworks_unit_forks_denied_total"] = usage.forks_denied
    return ((name, value) for name, value in values.items() if value is not None)
