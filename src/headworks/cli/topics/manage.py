"""The `hw topic` commands `reset`, `forget`, `rm`, `empty` and `repair`. Called by `commands/topic.py`."""

import time
from collections.abc import Mapping, Sequence
from urllib.parse import quote

from headworks.cli.context import CliContext
from headworks.cli.text import Display, columns
from headworks.cli.topics.tables import count_records
from headworks.client import ANY_BYTES, Answer, Client
from headworks.client.responses import Topics
from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.foundation.sizes import pluralize
from headworks.home import Layout
from headworks.streams.client import group_offsets, groups, topics
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import KafkaClient, TopicPartition
from headworks.streams.client.topic_lookup import partitions_of
from headworks.streams.log.recovery.damage_search import damage_of
from headworks.streams.log.recovery.repair import REQUEST_NAME

REPAIR_S_MAX = 600.0  # a repair reads the whole partition
MOVE_S_MAX = 60.0
POLL_S = 0.2


def reset_group(
    cluster: KafkaClient, position: tuple[int, int | None], client: Client | None, *, group: str, name: str
) -> Answer:
    """Return `hw.reset/1`, a group's old and new offsets. They are committed only if `client` is given."""
    partitions_of(cluster, name)
    group_offsets.check_movable(group)
    time_ms, offset = position
    old, new = cluster.offsets_and_lost(group)[0], group_offsets.offsets_at(cluster, name, time_ms, offset)
    if client is not None:
        try:  # the system process records who moved the offsets
            body = {"topic": name, "offsets": {str(number): offset for (_, number), offset in new.items()}}
            client.at_once().call(
                "POST", f"/v1/groups/{quote(group, safe='', errors=ANY_BYTES)}/offsets", body, timeout_s=MOVE_S_MAX
            )
        except Unavailable, NotFound:  # it is unavailable, or the group's name is not valid in a URL path
            group_offsets.check_no_members(cluster, group)
            cluster.commit_offsets(group, new)
    rows = [{"partition": partition[1], "from": old.get(partition), "to": to} for partition, to in sorted(new.items())]
    return {"schema": "hw.reset/1", "group": group, "topic": name, "done": client is not None, "partitions": rows}


def forget_group(cluster: KafkaClient, group: str, name: str, *, confirmed: bool) -> str:
    """Delete the offsets of a group in one topic, and return the message."""
    if not isinstance(cluster, EmbeddedClient):
        hint = "use `kafka-consumer-groups.sh --delete-offsets`"
        raise Refused("cannot delete offsets in an external Kafka cluster", hint=hint)
    committed, corrupt = cluster.offsets_and_lost(group)
    if not (numbers := sorted(number for topic, number in {*committed, *corrupt} if topic == name)):
        raise NotFound(f"cannot find offsets of {group} in {name}", hint="list the groups with `hw topic lag`")
    if not confirmed:
        return f"nothing was changed; add --yes to delete the offsets of {group} in {name}"
    groups.delete_offsets(cluster, group, name, numbers)
    return f"deleted the offsets of {group} in {name}"


def reset_view(response: Answer, display: Display) -> list[str]:
    """Render `hw.reset/1`."""
    rows = []
    for partition in response["partitions"]:
        replayed = None if partition["from"] is None else partition["from"] - partition["to"]
        effect = "" if not replayed else f"{replayed} replayed" if replayed > 0 else f"{-replayed} skipped"
        rows.append(
            [
                str(partition["partition"]),
                "-" if partition["from"] is None else str(partition["from"]),
                str(partition["to"]),
                effect,
            ]
        )
    return columns(["PARTITION", "OLD OFFSET", "NEW OFFSET", "RECORDS"], rows, display)


def remove(cluster: KafkaClient, topics_info: Topics, name: str, *, confirmed: bool) -> str:
    """Remove a topic, or without `confirmed` describe the removal. Returns the message."""
    partitions = partitions_of(cluster, name)
    if name in topics_info["topics"]:
        hint = (
            "remove it from `topics:` and apply the change first, or delete only its records with `hw topic "
            f"empty {name}`"
        )
        raise Conflict(f"cannot remove {name}: it is declared in the configuration", hint=hint)
    description = f"{name} with {_content(cluster, partitions)}"
    if not confirmed:
        return f"nothing was changed; add --yes to remove {description}"
    cluster.delete_topic(name)
    return f"removed {description}"


def empty_topic(cluster: KafkaClient, name: str, *, confirmed: bool) -> str:
    """Remove all records of a topic, or without `confirmed` count them. Returns the message."""
    counts, damaged = count_records(cluster, partitions_of(cluster, name))
    for error in damaged.values():
        if isinstance(error, Unavailable):  # in an external cluster, the partition may recover
            raise error
    description = _counts_text(counts, damaged)
    if not confirmed:
        return f"nothing was changed; add --yes to remove {description} from {name}"
    if cluster.topics([name])[name].internal:
        raise Refused(f"cannot remove the records of {name}: the broker needs them")
    if damaged:
        topics.renew(cluster, name)
    else:
        topics.empty(cluster, name)
    return f"removed {description} from {name}"


def _content(cluster: KafkaClient, partitions: Sequence[TopicPartition]) -> str:
    return _counts_text(*count_records(cluster, partitions))


def _counts_text(counts: Mapping[TopicPartition, int], damaged: Mapping[TopicPartition, Error]) -> str:
    text = pluralize(sum(counts.values()), "record")
    return text + (f" and {pluralize(len(damaged), 'corrupt partition')}" if damaged else "")


def repair_topic(cli: CliContext, cluster: KafkaClient, name: str, *, confirmed: bool) -> None:
    """Report corrupt records and, with `confirmed`, have the broker discard them."""
    partitions_of(cluster, name)
    if cluster.home is None:
        raise Refused(
            f"cannot repair {name}: it is stored in an external Kafka cluster",
            hint="contact the cluster's administrator",
        )
    damaged = damage_of(cluster.home, name)
    for errors in damaged.values():
        for error in errors:
            cli.message(error.message.removeprefix("cannot read "))
    if not damaged:
        cli.message(f"{name} is intact")
    elif not confirmed:
        cli.message("nothing was changed; add --yes to discard these records so that consumers can continue")
    else:
        requests = [cluster.home / Layout.TOPICS / f"{name}-{number}" / REQUEST_NAME for number in damaged]
        for request in requests:
            request.parent.mkdir(exist_ok=True)
            request.touch()
        until = time.monotonic() + REPAIR_S_MAX
        while any(request.exists() for request in requests):
            if time.monotonic() > until:
                raise Unavailable(
                    f"cannot confirm the repair of {name}: the broker is still working on it", hint="see `hw status`"
                )
            time.sleep(POLL_S)
        cli.message(f"repaired {name}")
