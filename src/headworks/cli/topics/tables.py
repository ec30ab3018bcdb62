"""The responses and tables of `hw topic` for topics and consumer groups."""

import time
from collections.abc import Container, Mapping, Sequence

from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.responses import TargetState, Topics
from headworks.errors import Corrupt, Error, NotFound
from headworks.foundation.control_characters import one_line
from headworks.foundation.durations import span
from headworks.foundation.sizes import pluralize
from headworks.names import short
from headworks.streams.client import group_offsets
from headworks.streams.client.interface import COUNT, END, START, KafkaClient, TopicPartition
from headworks.streams.client.replicas import copies_of
from headworks.streams.client.topic_lookup import partitions_of, reported_damage
lazy from headworks.streams.broker.journal_topics import is_reserved

LONG_BATCH_S = 60.0  # a target that buffers for longer always has a lag


def _ranges(
    cluster: KafkaClient, partitions: Sequence[TopicPartition]
) -> tuple[dict[TopicPartition, tuple[int, int]], dict[TopicPartition, Error]]:
    """The start and end offsets of partitions, and the errors of the damaged ones."""
    starts, damaged = cluster.offsets_and_damage(partitions, START)
    ends, more = cluster.offsets_and_damage(list(starts), END)
    return {partition: (starts[partition], end) for partition, end in ends.items()}, {**damaged, **more}


def count_records(
    cluster: KafkaClient, partitions: Sequence[TopicPartition]
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, Error]]:
    """Count the records of partitions.

    An external cluster exposes only offsets, so its counts include transaction markers and compacted records.
    """
    if cluster.home is not None:
        return cluster.offsets_and_damage(partitions, COUNT)
    ranges, damaged = _ranges(cluster, partitions)
    return {partition: end - start for partition, (start, end) in ranges.items()}, damaged


def _faults(
    topics_info: Topics, name: str, damaged: Mapping[TopicPartition, Error], damage_reports: Mapping[str, str]
) -> str:
    """Describe a topic's known faults; empty if there are none."""
    corrupt = {
        f"{topic}-{number}": error.message
        for (topic, number), error in damaged.items()
        if topic == name and isinstance(error, Corrupt)
    }
    corrupt |= {
        partition: text
        for partition, text in damage_reports.items()
        if name in (partition, partition.rpartition("-")[0])
    }
    unavailable = [
        error.message for partition, error in damaged.items() if partition[0] == name and not isinstance(error, Corrupt)
    ]
    faults = [topics_info["faults"].get(name, "") if name not in corrupt else "", *unavailable]
    faults += [f"corrupt: {text}" for text in corrupt.values()]
    return "; ".join(filter(None, faults))


def list_topics(cluster: KafkaClient, topics_info: Topics, all_of_them: bool) -> Answer:
    """`hw.topic.list/1`"""
    existing = cluster.topics()
    listed = {name: topic for name, topic in existing.items() if all_of_them or not name.startswith("__")}
    partitions = [(name, part.number) for name, topic in listed.items() for part in topic.partitions]
    (counts, damaged), damage_reports = count_records(cluster, partitions), reported_damage(cluster)
    shown = [
        {
            "name": name,
            "partitions": len(topic.partitions),
            "records": sum(count for partition, count in counts.items() if partition[0] == name),
            "declared": name in topics_info["topics"],
            "fault": _faults(topics_info, name, damaged, damage_reports),
        }
        for name, topic in listed.items()
    ]
    missing = [
        {
            "name": name,
            "partitions": 0,
            "records": 0,
            "declared": name in topics_info["topics"],
            "fault": _faults(topics_info, name, {}, damage_reports) or "not created yet",
        }
        for name in sorted(
            {
                *topics_info["topics"],
                *(partition for partition in damage_reports if partition.rpartition("-")[0] not in existing),
            }
        )
        if name not in listed
    ]
    return {"schema": "hw.topic.list/1", "bootstrap": topics_info["bootstrap"], "topics": [*shown, *missing]}


def list_view(response: Answer, display: Display, all_of_them: bool = True) -> list[str]:
    """Render the topic table. The platform's journal topics appear only on request, or if they have a fault."""
    if not response["topics"]:
        return [f"no topics yet; Kafka clients connect to {response['bootstrap']}"]
    rows = [
        [
            topic["name"],
            str(topic["partitions"]),
            str(topic["records"]),
            display.paint(topic["fault"], "red") or ("declared" if topic["declared"] else ""),
        ]
        for topic in response["topics"]
        if all_of_them or topic["fault"] or not is_reserved(topic["name"])
    ]
    hidden = len(response["topics"]) - len(rows)
    more = [display.paint(f"{pluralize(hidden, 'internal topic')} hidden; see hw topic ls -a", "dim")] if hidden else []
    return [*(columns(["TOPIC", "PARTITIONS", "RECORDS", "INFO"], rows, display) if rows else ["no topics"]), *more]


def describe_topic(cluster: KafkaClient, topics_info: Topics, name: str) -> Answer:
    """`hw.topic/1`"""
    partitions = partitions_of(cluster, name)
    ranges, damaged = _ranges(cluster, partitions)
    behind = group_offsets.lags(cluster, group_offsets.readers(cluster), name)
    readers = {lag.group: sum(entry.records for entry in behind if entry.group == lag.group) for lag in behind}
    return {
        "schema": "hw.topic/1",
        "name": name,
        "records": sum(count_records(cluster, list(ranges))[0].values()),
        "partitions": [
            {"partition": partition[1], "start": start, "end": end}
            for partition in partitions
            for start, end in [ranges.get(partition, (None, None))]
        ],
        "replicas": copies_of(cluster.topics([name])[name]),
        "settings": _settings(cluster, name, topics_info["topics"].get(name)),
        "groups": [
            {"group": group, "lag": count, "members": cluster.count_members(group)} for group, count in readers.items()
        ],
        "declared": topics_info["topics"].get(name),
        "fault": _faults(topics_info, name, damaged, reported_damage(cluster)),
    }


def _settings(cluster: KafkaClient, name: str, declared: Answer | None) -> dict[str, str]:
    """A declared topic always shows its time limit, even if the broker leaves it unset as the default."""
    settings = dict(cluster.topic_configs(name))
    if declared and declared.get("retention_s") is not None and cluster.home is not None:
        settings.setdefault("retention.ms", str(round(declared["retention_s"] * 1000)))
    return settings


def topic_view(response: Answer, display: Display) -> list[str]:
    """Render `hw.topic/1`."""
    size = f"{pluralize(len(response['partitions']), 'partition')}, {pluralize(response['records'], 'record')}"
    lines = [f"{display.paint(response['name'], 'bold')}  {size}"]
    lines += [display.paint(f"  {response['fault']}", "red")] if response["fault"] else []
    lines += [f"  replication factor {response['replicas']}"] if response.get("replicas", 1) > 1 else []
    lines += [f"  declared in {response['declared']['origin']}"] if response["declared"] else []
    rows = [
        ["unknown" if part[key] is None else str(part[key]) for key in ("partition", "start", "end")]
        for part in response["partitions"]
    ]
    lines += ["", *columns(["PARTITION", "FIRST", "NEXT"], rows, display)]
    if response["groups"]:
        rows = [[group["group"], str(group["members"]), str(group["lag"])] for group in response["groups"]]
        lines += ["", *columns(["GROUP", "MEMBERS", "LAG"], rows, display)]
    rows = [[name, value] for name, value in sorted(response["settings"].items())]
    return [*lines, "", *columns(["SETTING", "VALUE"], rows, display)]


def lag_of_groups(cluster: KafkaClient, selected: Sequence[str], name: str | None, over_s: float) -> Answer:
    """Return `hw.lag/1`. `clears_s` is None if a group is not catching up, or if `measured_s` is 0."""
    existing = cluster.list_groups()
    if unknown := [group for group in selected if group not in existing]:
        raise NotFound(f"cannot find the group {unknown[0]}", hint=f"available groups: {', '.join(existing) or 'none'}")
    chosen = list(selected) or group_offsets.readers(cluster)
    first = group_offsets.lags(cluster, chosen, name)
    started_at, speeds = time.monotonic(), {}
    if over_s and any(lag.records for lag in first):
        time.sleep(over_s)
        before = {lag[:3]: lag.records for lag in first}
        first = group_offsets.lags(cluster, chosen, name)
        passed_s = time.monotonic() - started_at
        speeds = {lag[:3]: (before.get(lag[:3], lag.records) - lag.records) / passed_s for lag in first}
    rows = []
    for lag in first:
        speed = speeds.get(lag[:3], 0.0)
        clears_s = 0.0 if not lag.records else round(lag.records / speed, 1) if speed > 0 else None
        rows.append({**lag._asdict(), "lag": lag.records, "clears_s": clears_s})
    damaged = [(group, *partition) for group in chosen for partition in sorted(cluster.offsets_and_lost(group)[1])]
    faults = [
        f"the committed offset of {group} in {topic}-{number} is corrupt; run hw topic reset {group} {topic} --to …"
        for group, topic, number in damaged
        if name in (None, topic)
    ]
    return {"schema": "hw.lag/1", "measured_s": over_s, "partitions": rows, "faults": faults}


def lag_view(response: Answer, display: Display) -> list[str]:
    """Render `hw.lag/1`."""
    faults = [display.paint(fault, "red") for fault in response.get("faults", ())]
    stages = _stages_view(response.get("stages", ()), display)
    if not response["partitions"]:
        return [*stages[1:], *faults] or ["no consumer group has committed offsets"]
    on_schedule = {target["group"] for target in response.get("stages", ()) if _is_on_schedule(target, display.now)}
    rows = [
        [
            *(str(partition[key]) for key in ("group", "topic", "partition", "offset", "end", "lag")),
            _catch_up_text(partition, response["measured_s"], on_schedule),
        ]
        for partition in response["partitions"]
    ]
    return [
        *columns(["GROUP", "TOPIC", "PARTITION", "OFFSET", "END", "LAG", "CAUGHT UP"], rows, display),
        *stages,
        *faults,
    ]


def _is_on_schedule(target: Answer, now: float) -> bool:
    """A rule commits its position seconds after it has evaluated the records, and an archive with each file."""
    if target["problem"]:
        return False
    if target.get("alarms"):
        return not target["waiting"]
    batch_s = target.get("batch_s", 0.0)
    return bool(batch_s > LONG_BATCH_S and now - target["since"] <= batch_s)


def _catch_up_text(partition: Answer, measured_s: float, on_schedule: Container[str]) -> str:
    if not partition["lag"]:
        return ""
    if partition["group"] in on_schedule:
        return "at its next commit"
    if not measured_s:
        return "not measured"
    return "not catching up" if partition["clears_s"] is None else f"in {span(partition['clears_s'])}"


def stage_targets(
    stages: Mapping[str, Sequence[TargetState]], groups: Sequence[str], topic: str | None
) -> list[Answer]:
    """The targets of `hw.stages/1` that have one of these groups, and read this topic."""
    return [
        {"stage": instance, **target}
        for instance, targets in stages.items()
        for target in targets
        if (not groups or target["group"] in groups) and topic in (None, target["source"])
    ]


def _stages_view(targets: Sequence[Answer], display: Display) -> list[str]:
    """A second table, after an empty line."""
    rows = [
        [
            *(short(target["stage"]), target["target"], str(target["waiting"])),
            span(max(0.0, display.now - target["since"])) if target["since"] else "",
            one_line(target["problem"]) or "connected",
        ]
        for target in targets
    ]
    return ["", *columns(["STAGE", "TARGET", "WAITING", "OLDEST", "STATE"], rows, display)] if rows else []
