"""Common broker requests, sent over a `Wire`."""

import time
import uuid
from typing import Any

from headworks.streams.log.record_batch import Record, pack, seal
from support.broker_server import Wire

FETCH = 12


def now_ms() -> int:
    return int(time.time() * 1000)


def batch(*values: bytes, key: bytes | None = None, timestamp_ms: int = 0) -> bytes:
    return seal(pack([Record(key, value, (), timestamp_ms or now_ms()) for value in values]), 0)


def create(wire: Wire, name: str, partitions: int = 1, **configs: str) -> None:
    """Create a topic. Underscores in setting names stand for dots."""
    settings = [{"name": key.replace("_", "."), "value": value} for key, value in configs.items()]
    topic = {
        "name": name,
        "num_partitions": partitions,
        "replication_factor": 1,
        "assignments": [],
        "configs": settings,
    }
    answer = wire.ask("CreateTopics", 7, topics=[topic], timeout_ms=1000, validate_only=False)
    assert answer.topics[0].error_code == 0, answer


def produce(
    wire: Wire, topic: str, records: bytes, *, version: int = 9, acks: int = -1, transaction: str | None = None
) -> Any:
    """Produce a batch to partition 0 and return the result."""
    send_produce(wire, topic, records, version=version, acks=acks, transaction=transaction)
    return wire.answer("Produce", version).responses[0].partition_responses[0]


def send_produce(
    wire: Wire, topic: str, records: bytes, *, version: int = 9, acks: int = -1, transaction: str | None = None
) -> None:
    """Send a batch for partition 0."""
    data = [{"name": topic, "partition_data": [{"index": 0, "records": records}]}]
    wire.send("Produce", version, transactional_id=transaction, acks=acks, timeout_ms=1000, topic_data=data)


def send_fetch(
    wire: Wire, topic: str, offset: int, *, wait_ms: int = 0, isolation: int = 0, bytes_min: int = 1
) -> None:
    """Send a fetch request for partition 0."""
    partition = {
        "partition": 0,
        "current_leader_epoch": -1,
        "fetch_offset": offset,
        "last_fetched_epoch": -1,
        "log_start_offset": -1,
        "partition_max_bytes": 1 << 20,
    }
    wire.send(
        "Fetch",
        FETCH,
        replica_id=-1,
        max_wait_ms=wait_ms,
        min_bytes=bytes_min,
        max_bytes=1 << 24,
        isolation_level=isolation,
        session_id=0,
        session_epoch=-1,
        topics=[{"topic": topic, "partitions": [partition]}],
        forgotten_topics_data=[],
        rack_id="",
    )


def fetch(wire: Wire, topic: str, offset: int, **how: int) -> Any:
    """The records of partition 0 from an offset on."""
    send_fetch(wire, topic, offset, **how)
    return wire.answer("Fetch", FETCH).responses[0].partitions[0]


def topic_id(wire: Wire, name: str) -> uuid.UUID:
    flags = {"allow_auto_topic_creation": False, "include_topic_authorized_operations": False}
    identifier: uuid.UUID = (
        wire.ask("Metadata", 12, topics=[{"topic_id": uuid.UUID(int=0), "name": name}], **flags).topics[0].topic_id
    )
    return identifier


def fetch_by_id(wire: Wire, topic: uuid.UUID, offset: int, *, version: int = 18, wait_ms: int = 0) -> Any:
    """Like `fetch`, but by topic id, as newer clients do."""
    places = {"current_leader_epoch": -1, "last_fetched_epoch": -1, "log_start_offset": -1}
    partition = {"partition": 0, "fetch_offset": offset, "partition_max_bytes": 1 << 20, **places}
    limits = {"max_wait_ms": wait_ms, "min_bytes": 1, "max_bytes": 1 << 24, "isolation_level": 0}
    session = {"session_id": 0, "session_epoch": -1, "forgotten_topics_data": [], "rack_id": ""}
    topics = [{"topic_id": topic, "partitions": [partition]}]
    return wire.ask("Fetch", version, topics=topics, **limits, **session).responses[0].partitions[0]


def send_join(wire: Wire, group: str, member: str = "", *, version: int = 9, **more: Any) -> None:
    """Send a JoinGroup request."""
    asked: dict[str, Any] = {
        "group_id": group,
        "session_timeout_ms": 60_000,
        "rebalance_timeout_ms": 60_000,
        "group_instance_id": None,
        "protocol_type": "consumer",
        "protocols": [{"name": "range", "metadata": b"\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00"}],
        "reason": None,
        **more,
    }
    for name, since in (("rebalance_timeout_ms", 1), ("group_instance_id", 5), ("reason", 8)):
        if version < since:
            del asked[name]
    wire.send("JoinGroup", version, member_id=member, **asked)


def join(
    wire: Wire, group: str, member: str = "", *, version: int = 9, instance: str | None = None, **more: Any
) -> Any:
    """Join a group, and take a member id if one is offered."""
    asked = {"version": version, "group_instance_id": instance, **more}
    send_join(wire, group, member, **asked)
    answer = wire.answer("JoinGroup", version)
    if answer.error_code == 79:
        send_join(wire, group, answer.member_id, **asked)
        answer = wire.answer("JoinGroup", version)
    return answer


def sync(wire: Wire, group: str, joined: Any, shares: dict[str, bytes], *, instance: str | None = None) -> Any:
    """Send the group's assignments and receive this member's."""
    return wire.ask(
        "SyncGroup",
        5,
        group_id=group,
        generation_id=joined.generation_id,
        member_id=joined.member_id,
        group_instance_id=instance,
        protocol_type="consumer",
        protocol_name="range",
        assignments=[{"member_id": member, "assignment": share} for member, share in shares.items()],
    )
