"""The sources of numbered records, and the routes on which the records must arrive (see `configuration.py`)."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from http.client import HTTPException
from itertools import count
from urllib.request import ProxyHandler, build_opener

from asyncua import ua
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient

from support.endurance import archives
from support.endurance.checker import Copy, DeadLetter, Guarantee, Run
from support.endurance.configuration import EDGE, SERVER, STREAM
from support.endurance.world import World

INTERVAL_S, REQUEST_S = 0.4, 5.0
MARKER = "marker-"  # the records that programs/billing.py writes for itself


def request(port: int, path: str = "/", body: bytes | None = None) -> bytes:
    with build_opener(ProxyHandler({})).open(f"http://127.0.0.1:{port}{path}", body, REQUEST_S) as response:
        return bytes(response.read())


def _id_in(record: bytes) -> bytes:
    return str(json.loads(record)["id"]).encode()


def _log(world: World, record: bytes) -> None:
    with world.settings.logger_file.open("ab") as file:
        file.write(_id_in(record) + b"\n")


# Each source sends a record once, and returns only if it was acknowledged.
SOURCES: dict[str, Callable[[World, bytes], object]] = {
    "hook": lambda world, record: request(world.settings.webhook_port, "/orders", record),
    "shop": lambda world, record: request(world.settings.shop_port, "/", record),
    "journal": lambda world, record: request(world.settings.shop_port, "/journal", record),
    "sensor": lambda world, record: world.mqtt.publish(
        "sensors", [record[:-1] + b', "celsius": %d}' % world.settings.celsius]
    ),
    "plc": lambda world, record: world.sample.write_data_value(
        ua.DataValue(ua.Variant.from_python(record.decode()), SourceTimestamp=datetime.fromtimestamp(world.now(), UTC))
    ),
    "sparkplug": lambda world, record: world.sparkplug.send(record),
    "scale": lambda world, record: world.instrument.send(_id_in(record)),
    "logger": _log,
    "redis": lambda world, record: world.redis.xadd(STREAM, {"id": _id_in(record)}, f"{world.now() * 1000:.0f}-*"),
}


@dataclass(frozen=True)
class Route:
    """The path of some sources' records to a target."""

    sources: tuple[str, ...]
    topics: tuple[tuple[str, str], ...]  # node and name of the topics in which records can be pending
    read_target: Callable[[World], list[Copy]]
    guarantee: Guarantee
    job: str = ""  # the task that delivers, if the route is not continuous

    def arrived(self, world: World) -> list[Copy]:
        return [copy for copy in self.read_target(world) if not copy.id.startswith(MARKER)]

    def pending(self, world: World) -> set[str]:
        return {copy.id for node, topic in self.topics for copy in _topic(world, node, topic)}


def _table(query: str) -> Callable[[World], list[Copy]]:
    return lambda world: [Copy(*row) for row in world.sql(query)]


def _topic(world: World, node: str, topic: str) -> list[Copy]:
    return [Copy(json.loads(record["payload"])["id"]) for record in world.records(node, topic)]


def _linked(world: World) -> list[Copy]:
    """A record that does not name its predecessor counts as invented."""
    copies, last = [], dict[str, str]()
    for record in world.records(SERVER, "linked"):
        row = json.loads(record["payload"])
        is_linked = last.get(record["key"], row["previous_id"]) == row["previous_id"]
        copies.append(Copy(row["id"] if is_linked else f"{row['id']} after {row['previous_id']}"))
        last[record["key"]] = row["id"]
    return copies


ORDERS, IN_ORDERS = ("hook", "shop"), ((SERVER, "orders"),)
ROUTES = {
    "table": Route(ORDERS, IN_ORDERS, _table("select id from orders"), Guarantee(readers=("main/ledger",))),
    "raw": Route(("hook",), (), lambda world: _topic(world, SERVER, "payloads"), Guarantee(readers=("main/hooks",))),
    "merged archive": Route(ORDERS, IN_ORDERS, archives.in_lake, Guarantee(readers=("main/lake",))),
    "expiring archive": Route(ORDERS, IN_ORDERS, archives.in_recent, Guarantee(readers=("main/recent",))),
    "window": Route(
        ORDERS,
        IN_ORDERS,
        _table("select unnest(string_to_array(ids, ' ')) from windows"),
        Guarantee(readers=("main/counts",), may_reject=True),
    ),
    "state": Route(
        ORDERS, (*IN_ORDERS, (SERVER, "by-sender")), _linked, Guarantee(readers=("main/sender", "main/link"))
    ),
    "http": Route(
        ORDERS,
        ((SERVER, "notices"),),
        lambda world: list(world.receiver.notices),
        Guarantee(readers=("main/ledger", "main/notify"), exactly_once=False, may_reject=True, may_expire=True),
    ),
    "mqtt": Route(
        ORDERS,
        IN_ORDERS,
        lambda world: [Copy(payload.decode()) for _, payload in list(world.published)],
        Guarantee(readers=("main/publish",), exactly_once=False),
    ),
    "opcua": Route(
        ("plc",),
        (),
        lambda world: _topic(world, SERVER, "samples"),
        Guarantee(readers=("main/plc",), exactly_once=False, is_sampled=True),
    ),
    "sparkplug": Route(
        ("sparkplug",),
        (),
        lambda world: _topic(world, SERVER, "metrics"),
        Guarantee(readers=("main/gateway",), exactly_once=False, is_sampled=True),
    ),
    "tcp": Route(
        ("scale",),
        (),
        lambda world: _topic(world, SERVER, "weights"),
        Guarantee(readers=("main/scale",), is_sampled=True),
    ),
    "file": Route(("logger",), (), lambda world: _topic(world, SERVER, "rows"), Guarantee(readers=("main/logger",))),
    "redis": Route(("redis",), (), lambda world: _topic(world, SERVER, "entries"), Guarantee(readers=("main/queue",))),
    "consumer": Route(
        ORDERS,
        IN_ORDERS,
        lambda world: [Copy(line) for line in world.settings.mail_log.read_text().split()],
        Guarantee(readers=("shop/mailer",), exactly_once=False),
    ),
    "stateful service": Route(
        ("journal",),
        (),
        lambda world: [Copy(line) for line in world.settings.journal.read_text().split()],
        Guarantee(readers=()),
    ),
    "monthly job": Route(
        ORDERS,
        IN_ORDERS,
        lambda world: _topic(world, SERVER, "invoices"),
        Guarantee(readers=("main/billing",)),
        job="billing",
    ),
    "edge": Route(
        ("sensor",),
        ((EDGE, "buffer"), (SERVER, "readings")),
        _table("select id, copy from readings"),
        Guarantee(readers=("field/sensors", "field/uplink", "main/archive")),
    ),
}


def take_dead_letters(world: World, node: str, topic: str) -> Iterator[DeadLetter]:
    """Read the dead letters, and delete only those: `hw topic empty` would also delete newer ones."""
    ends = {}
    for record in world.records(node, topic):
        ends[record["partition"]] = record["offset"] + 1
        headers = dict(zip(record["headers"][::2], record["headers"][1::2], strict=True))
        yield DeadLetter(json.loads(record["payload"]).get("id", ""), topic, headers["hw-dead-group"])
    admin = AdminClient({"bootstrap.servers": world.broker(node)})
    for partition, end in ends.items():
        world.trace(f"  {node}: delete {topic} before offset {end}")
        for result in admin.delete_records([TopicPartition(topic, partition, end)]).values():
            result.result(REQUEST_S)


def scheduled_runs(world: World) -> list[Run]:
    return [Run(*line.split()) for line in world.settings.run_log.read_text().splitlines()]


@dataclass
class Sender:
    """The records of one source, in order. A record that was sent but not acknowledged may or may not arrive."""

    sent: list[str] = field(default_factory=list)
    acknowledged: list[str] = field(default_factory=list)


@contextmanager
def sending(world: World) -> Iterator[dict[str, Sender]]:
    """All sources send records, also during faults."""
    senders, stopped = {name: Sender() for name in SOURCES}, threading.Event()

    def send(name: str) -> None:
        for record_id in (f"{name}-{number}" for number in count(1)):
            if stopped.wait(INTERVAL_S):
                return
            senders[name].sent.append(record_id)
            with suppress(OSError, HTTPException):
                SOURCES[name](world, json.dumps({"id": record_id}).encode())
                senders[name].acknowledged.append(record_id)

    threads = [threading.Thread(target=send, args=(name,)) for name in SOURCES]
    for thread in threads:
        thread.start()
    try:
        yield senders
    finally:
        stopped.set()
        for thread in threads:
            thread.join()
