"""What `hw topic` shows of topics and groups: the answers, and how people see them."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence

from headworks.cli.text import Display, columns, many
from headworks.client import Answer
from headworks.control_characters import one_line
from headworks.durations import span
from headworks.errors import Corrupt, Error, NotFound, Refused
from headworks.names import short
from headworks.streams.client import group_offsets
from headworks.streams.client.interface import COUNT, END, START, KafkaClient, TopicPartition
from headworks.streams.client.replicas import copies_of

EARLIEST, LATEST = "earliest", "latest"


def parse_position(text: str) -> tuple[int, int | None]:
    """A time in milliseconds (`START` and `END` are some), or an offset: `earliest`, `latest`, `17`, `10m`, `14:05`."""
    from headworks.cli.times import instant

    if text in (EARLIEST, LATEST):
        return (START if text == EARLIEST else END), None
    if text.isdecimal():
        return 0, int(text)
    try:
        return round(instant(text, time.time()) * 1000), None
    except Refused as error:
        raise Refused(
            f"cannot parse {text!r} as a topic position",
            hint="use `earliest`, `latest`, an offset, or a time such as `10m`, `14:05` or `2026-05-01 08:00`",
        ) from error


def partitions_of(cluster: KafkaClient, name: str) -> list[TopicPartition]:
    """The partitions of a topic; NotFound, with what there is, when there is no such topic."""
    there = cluster.topics()
    if name not in there and (told := _troubles(cluster).get(name)):
        raise Corrupt(told, hint="run `hw doctor records` for repair instructions")
    if name not in there:
        hint = (
            f"available topics: {', '.join(sorted(own for own in there if not own.startswith('__')))}" if there else ""
        )
        raise NotFound(f"cannot find the topic {name}", hint=hint or "declare it under `topics:`", code="no_such_topic")
    return [(name, part.number) for part in there[name].partitions]


def _troubles(cluster: KafkaClient) -> dict[str, str]:
    """What our own broker says is damaged."""
    from headworks.streams.broker.problem_reports import damages

    return {} if cluster.home is None else damages(cluster.home)


def _ranges(
    cluster: KafkaClient, places: Sequence[TopicPartition]
) -> tuple[dict[TopicPartition, tuple[int, int]], dict[TopicPartition, Error]]:
    """Where partitions begin and end, and what is wrong with those that are damaged."""
    starts, damaged = cluster.offsets_and_damage(places, START)
    ends, more = cluster.offsets_and_damage(list(starts), END)
    return {place: (starts[place], end) for place, end in ends.items()}, {**damaged, **more}


def count_records(
    cluster: KafkaClient, places: Sequence[TopicPartition]
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, Error]]:
    """How many records partitions hold. Clusters of others only know offsets: marks of transactions and what compaction
    has removed count there as well.
    """
    if cluster.home is not None:
        return cluster.offsets_and_damage(places, COUNT)
    ranges, damaged = _ranges(cluster, places)
    return {place: end - start for place, (start, end) in ranges.items()}, damaged


def _faults(about: Answer, name: str, damaged: Mapping[TopicPartition, Error], troubles: Mapping[str, str]) -> str:
    """What is wrong with a topic; empty when nothing is known to be."""
    told = {
        f"{topic}-{number}": error.message
        for (topic, number), error in damaged.items()
        if topic == name and isinstance(error, Corrupt)
    }
    told |= {place: text for place, text in troubles.items() if name in (place, place.rpartition("-")[0])}
    away = [error.message for place, error in damaged.items() if place[0] == name and not isinstance(error, Corrupt)]
    found = [about["faults"].get(name, "") if name not in told else "", *away]
    found += [f"corrupt: {text}" for text in told.values()]
    return "; ".join(filter(None, found))


def list_topics(cluster: KafkaClient, about: Answer, all_of_them: bool) -> Answer:
    """`hw.topic.list/1`"""
    there = cluster.topics()
    found = {name: one for name, one in there.items() if all_of_them or not name.startswith("__")}
    places = [(name, part.number) for name, one in found.items() for part in one.partitions]
    (counts, damaged), troubles = count_records(cluster, places), _troubles(cluster)
    shown = [
        {
            "name": name,
            "partitions": len(one.partitions),
            "records": sum(count for place, count in counts.items() if place[0] == name),
            "declared": name in about["topics"],
            "fault": _faults(about, name, damaged, troubles),
        }
        for name, one in found.items()
    ]
    missing = [
        {
            "name": name,
            "partitions": 0,
            "records": 0,
            "declared": name in about["topics"],
            "fault": _faults(about, name, {}, troubles) or "not created yet",
        }
        for name in sorted({*about["topics"], *(place for place in troubles if place.rpartition("-")[0] not in there)})
        if name not in found
    ]
    return {"schema": "hw.topic.list/1", "bootstrap": about["bootstrap"], "topics": [*shown, *missing]}


def list_view(answer: Answer, display: Display, all_of_them: bool = True) -> list[str]:
    """Topics as a table; with the journals of the platform only if all are asked for, or if something is wrong."""
    from headworks.streams.broker.journal_topics import is_reserved

    if not answer["topics"]:
        return [f"no topics yet; Kafka clients connect to {answer['bootstrap']}"]
    rows = [
        [
            one["name"],
            str(one["partitions"]),
            str(one["records"]),
            display.paint(one["fault"], "red") or ("declared" if one["declared"] else ""),
        ]
        for one in answer["topics"]
        if all_of_them or one["fault"] or not is_reserved(one["name"])
    ]
    hidden = len(answer["topics"]) - len(rows)
    more = [display.paint(f"{many(hidden, 'internal topic')} hidden; see hw topic ls -a", "dim")] if hidden else []
    return [*(columns(["TOPIC", "PARTITIONS", "RECORDS", "INFO"], rows, display) if rows else ["no topics"]), *more]


def describe_topic(cluster: KafkaClient, about: Answer, name: str) -> Answer:
    """`hw.topic/1`"""
    places = partitions_of(cluster, name)
    ranges, damaged = _ranges(cluster, places)
    behind = group_offsets.lags(cluster, group_offsets.readers(cluster), name)
    readers = {lag.group: sum(one.records for one in behind if one.group == lag.group) for lag in behind}
    return {
        "schema": "hw.topic/1",
        "name": name,
        "records": sum(count_records(cluster, list(ranges))[0].values()),
        "partitions": [
            {"partition": place[1], "start": start, "end": end}
            for place in places
            for start, end in [ranges.get(place, (None, None))]
        ],
        "replicas": copies_of(cluster.topics([name])[name]),
        "settings": _settings(cluster, name, about["topics"].get(name)),
        "groups": [
            {"group": group, "lag": count, "members": cluster.count_members(group)} for group, count in readers.items()
        ],
        "declared": about["topics"].get(name),
        "fault": _faults(about, name, damaged, _troubles(cluster)),
    }


def _settings(cluster: KafkaClient, name: str, declared: Answer | None) -> dict[str, str]:
    """A declared topic always shows its time limit, even if the broker leaves it unset as the default."""
    settings = dict(cluster.topic_configs(name))
    if declared and declared.get("retention_s") is not None and cluster.home is not None:
        settings.setdefault("retention.ms", str(round(declared["retention_s"] * 1000)))
    return settings


def topic_view(answer: Answer, display: Display) -> list[str]:
    """One topic for people."""
    size = f"{many(len(answer['partitions']), 'partition')}, {many(answer['records'], 'record')}"
    lines = [f"{display.paint(answer['name'], 'bold')}  {size}"]
    lines += [display.paint(f"  {answer['fault']}", "red")] if answer["fault"] else []
    lines += [f"  replication factor {answer['replicas']}"] if answer.get("replicas", 1) > 1 else []
    lines += [f"  declared in {answer['declared']['origin']}"] if answer["declared"] else []
    rows = [
        ["unknown" if part[key] is None else str(part[key]) for key in ("partition", "start", "end")]
        for part in answer["partitions"]
    ]
    lines += ["", *columns(["PARTITION", "FIRST", "NEXT"], rows, display)]
    if answer["groups"]:
        rows = [[one["group"], str(one["members"]), str(one["lag"])] for one in answer["groups"]]
        lines += ["", *columns(["GROUP", "MEMBERS", "LAG"], rows, display)]
    rows = [[name, value] for name, value in sorted(answer["settings"].items())]
    return [*lines, "", *columns(["SETTING", "VALUE"], rows, display)]


def lag_of_groups(cluster: KafkaClient, wanted: Sequence[str], name: str | None, over_s: float) -> Answer:
    """`hw.lag/1`: `clears_s` is None when a group does not get nearer, or nothing was measured (`measured_s` is 0)."""
    there = cluster.list_groups()
    if unknown := [group for group in wanted if group not in there]:
        raise NotFound(f"cannot find the group {unknown[0]}", hint=f"available groups: {', '.join(there) or 'none'}")
    chosen = list(wanted) or group_offsets.readers(cluster)
    first = group_offsets.lags(cluster, chosen, name)
    began, speeds = time.monotonic(), {}
    if over_s and any(lag.records for lag in first):
        time.sleep(over_s)
        before = {lag[:3]: lag.records for lag in first}
        first = group_offsets.lags(cluster, chosen, name)
        passed_s = time.monotonic() - began
        speeds = {lag[:3]: (before.get(lag[:3], lag.records) - lag.records) / passed_s for lag in first}
    rows = []
    for lag in first:
        speed = speeds.get(lag[:3], 0.0)
        clears_s = 0.0 if not lag.records else round(lag.records / speed, 1) if speed > 0 else None
        rows.append({**lag._asdict(), "lag": lag.records, "clears_s": clears_s})
    damaged = [(group, *place) for group in chosen for place in sorted(cluster.offsets_and_lost(group)[1])]
    faults = [
        f"the committed offset of {group} in {topic}-{number} is corrupt; run hw topic reset {group} {topic} --to …"
        for group, topic, number in damaged
        if name in (None, topic)
    ]
    return {"schema": "hw.lag/1", "measured_s": over_s, "partitions": rows, "faults": faults}


def lag_view(answer: Answer, display: Display) -> list[str]:
    """Lags as a table."""
    faults = [display.paint(fault, "red") for fault in answer.get("faults", ())]
    stages = _stages_view(answer.get("stages", ()), display)
    if not answer["partitions"]:
        return [*stages[1:], *faults] or ["no consumer group has committed offsets"]
    rows = [
        [
            *(str(one[key]) for key in ("group", "topic", "partition", "offset", "end", "lag")),
            ""
            if not one["lag"]
            else "not measured"
            if not answer["measured_s"]
            else "not catching up"
            if one["clears_s"] is None
            else f"in {span(one['clears_s'])}",
        ]
        for one in answer["partitions"]
    ]
    return [
        *columns(["GROUP", "TOPIC", "PARTITION", "OFFSET", "END", "LAG", "CAUGHT UP"], rows, display),
        *stages,
        *faults,
    ]


def stage_targets(stages: Mapping[str, Sequence[Answer]], groups: Sequence[str], topic: str | None) -> list[Answer]:
    """The targets of `hw.stages/1` that have one of these groups, and read this topic."""
    return [
        {"stage": instance, **one}
        for instance, targets in stages.items()
        for one in targets
        if (not groups or one["group"] in groups) and topic in (None, one["source"])
    ]


def _stages_view(targets: Sequence[Answer], display: Display) -> list[str]:
    """A second table, after an empty line."""
    rows = [
        [
            *(short(one["stage"]), one["target"], str(one["waiting"])),
            span(max(0.0, display.now - one["since"])) if one["since"] else "",
            one_line(one["problem"]) or "connected",
        ]
        for one in targets
    ]
    return ["", *columns(["STAGE", "TARGET", "WAITING", "OLDEST", "STATE"], rows, display)] if rows else []
