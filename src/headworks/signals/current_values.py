"""Selects the current values from which a rule starts. Pure. Read next: `model/signals/current_values.py`."""

from fnmatch import fnmatchcase
from math import inf

from headworks.connector_api.registry import SOURCES, parse_with_placeholders
from headworks.model.signals.current_values import KnownDevice, KnownRecord, Origin, RuleStart
from headworks.model.specs import PlatformSpec
from headworks.model.stage.specs import SHARED, StageSpec, is_topic, without_topic_options
from headworks.signals.table import DeviceTable


def upstream_stages(spec: PlatformSpec, topic: str) -> dict[str, StageSpec]:
    """The stages whose records reach a topic, directly or through others, by their full names."""
    stages = {name: unit.stage for name, unit in spec.units.items() if unit.stage and not unit.stage.rule}
    upstream, topics = dict[str, StageSpec](), [_topic_in(topic)]
    for reached in topics:  # which grows meanwhile
        for name, stage in stages.items():
            if name not in upstream and reached in map(_topic_in, stage.targets):
                upstream[name] = stage
                topics.append(_topic_in(stage.source))
    return upstream


def rule_start(table: DeviceTable, spec: PlatformSpec, topic: str, key_pattern: str) -> RuleStart:
    """The part of the response that concerns devices."""
    upstream, now_s = upstream_stages(spec, topic), table.clock()
    local = {name: table.stages[name] for name in upstream if name in table.stages}
    stored, devices, removed = [], dict[str, KnownDevice](), dict[str, float]()
    unconfirmed = dict[str, bool]()
    for name, stage in local.items():
        collected, status = stage.collected_keys(), stage.status
        outage = table.outage(name)
        collecting_s = 0.0 if outage else now_s - status.connected_s
        for key in stage.latest.by_key:
            if key_pattern and not fnmatchcase(key, key_pattern):
                continue
            if key not in collected:
                removed[key] = inf
                continue
            records = stage.records(key)
            age_s = now_s - records[-1].stored_s
            if key not in devices or age_s < devices[key].age_s:
                devices[key] = KnownDevice(age_s, min(age_s, collecting_s), stage.is_overdue(key, now_s))
                unconfirmed[key] = bool(outage) or stage.is_stale(key, now_s)
            if stage.header.topic == topic:
                stored += [(record, status.is_subscription) for record in records]
    stored.sort(key=lambda entry: (entry[0].stored_s, entry[0].number))
    writers = [name for name, stage in upstream.items() if _topic_in(topic) in map(_topic_in, stage.targets)]
    has_all = all(name in local and local[name].header.topic == topic for name in writers)
    return RuleStart(
        _origin(spec, topic, list(upstream.values()), is_in_table=bool(writers) and has_all),
        [
            KnownRecord(item.key, item.shape, item.value, item.time_ms, is_ordered, item.is_retained)
            for item, is_ordered in stored
        ],
        devices,
        {key: until for key, until in removed.items() if key not in devices},
        is_settled=all(stage.has_reported and stage.missing_since is None for stage in local.values()),
        unconfirmed=frozenset(filter(unconfirmed.get, unconfirmed)),
    )


def _origin(spec: PlatformSpec, topic: str, upstream: list[StageSpec], *, is_in_table: bool) -> Origin:
    """The table lacks the records of other nodes, even if this one runs the same stages."""
    declared = spec.topics.get(_topic_in(topic))
    if is_in_table and not topic.startswith(f"{SHARED}:") and not (declared and declared.per_node):
        return "devices"
    holds_state = declared is not None and bool(declared.compact or declared.device_labels or declared.per_node)
    return "topic" if holds_state or any(map(_is_live, upstream)) else "recent"


def _is_live(stage: StageSpec) -> bool:
    if is_topic(_topic_in(stage.source)):
        return False
    address = parse_with_placeholders(stage.source)
    return not SOURCES[address.kind].for_address(address).replayable


def _topic_in(address: str) -> str:
    return without_topic_options(address).removeprefix(f"{SHARED}:")
