"""The schema registry with Confluent's client and serializers, on our broker and on Apache Kafka."""

import asyncio
import http.client
import json
import socket
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    SchemaRegistryError,
    dual_schema_id_deserializer,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.serialization import MessageField, SerializationContext, SerializationError

from headworks.errors import Refused, Unavailable
from headworks.foundation.local_users import LocalUsers
from headworks.records.typed_records import declared_types
from headworks.schema_registry.server import BODY_BYTES_MAX, serve
from headworks.schema_registry.topic import StoredRegistry
from headworks.stage.transforms.avro import AvroDecoder
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import Running
from support.ports import free_port

AVRO = {"type": "record", "name": "order", "fields": [{"name": "pieces", "type": "int"}]}
WIDER = {**AVRO, "fields": [*AVRO["fields"], {"name": "note", "type": "string", "default": ""}]}
OTHER = {**AVRO, "fields": [{"name": "pieces", "type": "string"}]}
JSON = {"title": "Order", "type": "object", "properties": {"pieces": {"type": "integer"}}, "required": ["pieces"]}


class Registered:
    """A running registry and its client."""

    def __init__(self, address: str, topic: str) -> None:
        self._client = connect(address)
        self.stored = StoredRegistry(self._client, topic)
        self.stored.open()
        self.url = f"http://127.0.0.1:{(port := free_port())}"
        self._stop = threading.Event()
        users = LocalUsers(Path("/"), (), "{}")
        serving = serve(
            socket.create_server(("127.0.0.1", port)), self.stored, users, asyncio.to_thread(self._stop.wait)
        )
        self._thread = threading.Thread(target=asyncio.run, args=[serving])
        self._thread.start()
        self.client = SchemaRegistryClient({"url": self.url})

    def ask(self, method: str, path: str, body: Any = None, kind: str = "application/json") -> tuple[int, Any]:
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self.url}{path}", data, {"Content-Type": kind}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=30) as answer:
                return answer.status, json.load(answer)
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)

    def close(self) -> None:
        self._stop.set()
        self._thread.join()
        self.stored.close()
        self._client.close()


@contextmanager
def registered(address: str, topic: str) -> Iterator[Registered]:
    instance = Registered(address, topic)
    try:
        yield instance
    finally:
        instance.close()


@pytest.fixture(params=["headworks", "apache"])
def address(request: pytest.FixtureRequest) -> str:
    if request.param == "headworks":
        return str(request.getfixturevalue("broker").address)
    return f"kafka://{request.getfixturevalue('kafka')}"


def avro(schema: Any) -> Schema:
    return Schema(json.dumps(schema), "AVRO")


def code_of(work: Any) -> int:
    with pytest.raises(SchemaRegistryError) as instance:
        work()
    return int(instance.value.error_code)


def test_serialized_records_round_trip(address: str) -> None:
    with registered(address, "_records") as registry:
        client, topic = registry.client, "registry-orders"
        context = SerializationContext(topic, MessageField.VALUE)
        order = {"pieces": 7}
        sent = [
            AvroSerializer(client, json.dumps(AVRO))(order, context),
            JSONSerializer(json.dumps(JSON), client, conf={"subject.name.strategy": lambda *_: "json"})(order, context),
        ]
        servers = address.removeprefix("kafka://")
        producer = Producer({"bootstrap.servers": servers})
        for value in sent:
            producer.produce(topic, value, partition=0)
        assert producer.flush(60) == 0
        consumer = Consumer({"bootstrap.servers": servers, "group.id": "orders", "auto.offset.reset": "earliest"})
        try:
            consumer.subscribe([topic])
            values = [message.value() for message in consumer.consume(2, 60)]
        finally:
            consumer.close()
        assert values == sent and all(value[:1] == b"\0" for value in values)
    with registered(address, "_records") as registry:  # the next registry loads the topic
        fresh = SchemaRegistryClient({"url": registry.url})
        assert AvroDeserializer(fresh)(values[0], context) == order
        assert JSONDeserializer(None, schema_registry_client=fresh)(values[1], context) == order


def test_schemas_are_versioned_and_checked_for_compatibility(address: str) -> None:
    with registered(address, "_versions") as registry:
        client = registry.client
        first = client.register_schema("a", avro(AVRO))
        assert client.register_schema("b", avro(AVRO)) == first
        assert client.test_compatibility("a", avro(WIDER)) and not client.test_compatibility("a", avro(OTHER))
        assert code_of(lambda: client.register_schema("a", avro(OTHER))) == 409
        second = client.register_schema("a", avro(WIDER))
        assert second != first and client.get_versions("a") == [1, 2]
        assert client.get_latest_version("a").schema_id == second
        assert client.lookup_schema("a", avro(AVRO)).version == 1
        assert client.get_subjects() == ["a", "b"]
        client.set_compatibility("a", "NONE")
        assert client.get_compatibility("a") == "NONE" and client.get_compatibility() == "BACKWARD"
        client.register_schema("a", avro(OTHER))
        assert code_of(lambda: client.set_compatibility("a", "SOMETIMES")) == 42203
        assert code_of(lambda: client.register_schema("c", Schema('{"type": "recrd"}', "AVRO"))) == 42201
        assert code_of(lambda: client.register_schema("c", Schema('{"type": "strang"}', "JSON"))) == 42201
        assert code_of(lambda: client.get_latest_version("c")) == 40401
        assert code_of(lambda: client.get_version("a", 9)) == 40402
        assert code_of(lambda: client.get_schema(4711)) == 40403


def test_removed_ids_are_not_used_again(address: str) -> None:
    with registered(address, "_removed") as registry:
        client = registry.client
        first = client.register_schema("a", avro(AVRO))
        assert code_of(lambda: client.delete_subject("a", permanent=True)) == 40405
        assert client.delete_subject("a") == [1] and client.get_subjects() == []
        assert registry.ask("GET", "/subjects/a/versions")[1]["error_code"] == 40401
        assert code_of(lambda: client.delete_subject("a")) == 40404
        assert code_of(lambda: client.delete_version("a", 1)) == 40406
        assert registry.ask("GET", "/subjects/a/versions?deleted=true") == (200, [1])
        assert registry.ask("GET", f"/schemas/ids/{first}")[0] == 200  # old records can be read
        assert client.delete_subject("a", permanent=True) == [1]
    with registered(address, "_removed") as registry:
        assert registry.client.register_schema("a", avro(WIDER)) == first + 1


def test_schema_references_are_resolved(address: str) -> None:
    with registered(address, "_references") as registry:
        client = registry.client
        client.register_schema("order", avro(AVRO))
        basket = {"type": "record", "name": "basket", "fields": [{"name": "order", "type": "order"}]}
        text = json.dumps(basket)
        assert code_of(lambda: client.register_schema("basket", Schema(text, "AVRO"))) == 42201
        id = client.register_schema("basket", Schema(text, "AVRO", [SchemaReference("order", "order", 1)]))
        assert registry.ask("GET", "/subjects/order/versions/1/referencedby") == (200, [id])
        assert code_of(lambda: client.delete_subject("order")) == 42206


def test_json_schema_references_are_resolved(broker: Any) -> None:
    """The client fetches each referenced schema and validates records against all of them."""
    with registered(broker.address, "_json_references") as registry:
        address = {"$id": "http://shop/address.json", "type": "object", "required": ["city"]}
        registry.client.register_schema("address", Schema(json.dumps(address), "JSON"))
        order = {"$id": "http://shop/order.json", "title": "Order", "properties": {"to": {"$ref": "address.json"}}}
        schema = Schema(json.dumps(order), "JSON", [SchemaReference("http://shop/address.json", "address", 1)])
        context = SerializationContext("orders", MessageField.VALUE)
        serializer = JSONSerializer(schema, registry.client)
        sent = serializer({"to": {"city": "Ulm"}}, context)
        with pytest.raises(SerializationError, match="city"):
            serializer({"to": {}}, context)
        fresh = SchemaRegistryClient({"url": registry.url})
        assert JSONDeserializer(None, schema_registry_client=fresh)(sent, context) == {"to": {"city": "Ulm"}}


@pytest.mark.parametrize("conf", [{}, {"auto.register.schemas": False, "use.latest.version": True}])
def test_schemas_can_be_identified_in_headers(broker: Any, conf: dict[str, bool]) -> None:
    with registered(broker.address, "_headers") as registry:
        registry.client.register_schema("orders-value", avro(WIDER))
        order = {"pieces": 7, "note": "at night"}
        client, headers = SchemaRegistryClient({"url": registry.url}), list[Any]()
        context = SerializationContext("orders", MessageField.VALUE, headers)
        by_header = {"schema.id.serializer": header_schema_id_serializer, **conf}
        sent = AvroSerializer(client, json.dumps(WIDER), conf=by_header)(order, context)
        assert sent == b"\x0e\x10at night" and headers, "nothing stands before the value"
        fresh = SchemaRegistryClient({"url": registry.url})
        read = AvroDeserializer(fresh, conf={"schema.id.deserializer": dual_schema_id_deserializer})
        assert read(sent, context) == order


def test_the_registry_serves_the_endpoints_that_tools_use(broker: Any) -> None:
    with registered(broker.address, "_tools") as registry:
        ask, client = registry.ask, registry.client
        for subject in ("a", "b", "c"):
            client.register_schema(subject, avro(AVRO))
        client.register_schema("a", avro(WIDER))
        client.set_compatibility("b", "FULL")
        client.delete_subject("b")
        assert code_of(lambda: client.get_compatibility("b")) == 40408, "its level is removed with it"
        assert ask("GET", "/subjects?deletedOnly=true") == (200, ["b"])
        assert ask("GET", "/subjects?deleted=true&offset=1&limit=1") == (200, ["b"])
        assert ask("GET", "/subjects/b/versions?deletedOnly=true") == (200, [1])
        places = [(schema["subject"], schema["version"]) for schema in ask("GET", "/schemas")[1]]
        assert places == [("a", 1), ("a", 2), ("c", 1)]
        assert [schema["version"] for schema in ask("GET", "/schemas?latestOnly=true&subjectPrefix=a")[1]] == [2]
        assert ask("GET", "/subjects?subjectPrefix=:*:") == (200, ["a", "c"])
        assert ask("GET", "/subjects?subjectPrefix=:.:c") == (200, ["c"])
        assert ask("GET", "/schemas?subjectPrefix=:*:") == ask("GET", "/schemas")
        known = client.get_version("a", 2)
        assert ask("GET", f"/schemas/guids/{known.guid}/ids") == (200, [{"context": ".", "id": known.schema_id}])
        with_rules = {"schema": '"int"', "ruleSet": {"domainRules": [{"name": "encrypt"}]}}
        status, answer = ask("POST", "/subjects/d/versions", with_rules)
        assert status == 422 and "`ruleSet` is not supported" in answer["message"], "its rules would not be kept"
        assert ask("GET", "/subjects") == (200, ["a", "c"])


def test_chunked_requests_are_read_up_to_the_limit(broker: Any) -> None:
    schema = json.dumps({"schema": '"int"'}).encode()
    valid = b"1\r\n{\r\n%x;note\r\n%s\r\n0\r\nTrailer: x\r\n\r\n" % (len(schema) - 1, schema[1:])
    with (
        registered(broker.address, "_chunked") as registry,
        closing(http.client.HTTPConnection(registry.url.removeprefix("http://"), timeout=60)) as connection,
    ):

        def post(body: bytes, *more: tuple[str, str]) -> int:
            headers = {"Content-Type": "application/json", "Transfer-Encoding": "chunked", **dict(more)}
            connection.request("POST", "/subjects/a/versions", body, headers)
            with connection.getresponse() as response:
                response.read()
            if response.status != 200:
                connection.close()
            return response.status

        assert [post(valid), post(valid)] == [200, 200], "the connection remains usable"
        assert post(b"ffffffffff\r\n" + bytes(BODY_BYTES_MAX + 1)) == 413
        assert post(b"no size\r\n") == post(b"", ("Content-Length", "0")) == 400


def test_a_subject_may_contain_an_escaped_slash(broker: Any) -> None:
    with registered(broker.address, "_slash") as registry:
        registry.client.register_schema("plant/a b", avro(AVRO))
        assert registry.ask("GET", "/subjects") == (200, ["plant/a b"])


def test_two_registries_never_assign_the_same_id(address: str) -> None:
    """Two registries overlap during an update."""
    with registered(address, "_two") as first, registered(address, "_two") as other, ThreadPoolExecutor(4) as pool:

        def register(number: int) -> int:
            schema = {**AVRO, "name": f"order{number}"}
            status, answer = (first, other)[number % 2].ask(
                "POST", f"/subjects/s{number}/versions", {"schema": json.dumps(schema)}
            )
            assert status == 200, answer
            return int(answer["id"])

        ids = list(pool.map(register, range(12)))
        assert sorted(ids) == list(range(1, 13))
        assert first.ask("GET", "/subjects") == other.ask("GET", "/subjects")


FAILS_ONCE = """
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from headworks.streams.broker.coordinator.transaction import Transaction
def end(*_, real=Transaction.end, **__):
    Transaction.end = real
    Path(__file__).with_name("has-failed").touch()
    return -1, False
Transaction.end = end
"""


def test_a_commit_is_retried_after_an_unknown_server_error(short_path: Path) -> None:
    """Apache Kafka occasionally returns this error when two registries write; librdkafka fails the transaction."""
    (short_path / "sitecustomize.py").write_text(FAILS_ONCE)
    broker = Running(short_path, env={"PYTHONPATH": str(short_path)})
    broker.start()
    try:
        with registered(f"kafka://{broker.address}", "_failed") as registry:
            assert registry.ask("POST", "/subjects/a/versions", {"schema": '"int"'}) == (200, {"id": 1})
            assert registry.ask("GET", "/subjects/a/versions") == (200, [1])
    finally:
        broker.end()
    assert (short_path / "has-failed").exists(), broker.errors()


def test_malformed_requests_get_an_error_response(broker: Any) -> None:
    with registered(broker.address, "_nonsense") as registry:
        ask = registry.ask
        assert ask("GET", "/nothing")[0] == 404 and ask("PUT", "/subjects/a", {})[0] == 404
        assert ask("POST", "/subjects/a/versions", {"schema": "1"}, "text/plain")[0] == 415
        assert ask("POST", "/subjects/a/versions", [1])[0] == 400
        for body in ({}, {"schema": 7}, {"schema": "{"}, {"schema": "[" * 100_000}, {"schema": "{}", "schemaType": "X"},
                     {"schema": '"int"', "references": [{}]}, {"schema": '"int"', "references": 7}):  # fmt: skip
            assert ask("POST", "/subjects/a/versions", body)[1]["error_code"] == 42201, body
        assert ask("GET", "/subjects/a/versions/x")[1]["error_code"] == 42202
        assert ask("POST", "/subjects/a%2Fb/versions", {"schema": '"int"'}) == (200, {"id": 1})
        assert ask("GET", "/subjects") == (200, ["a/b"])


def test_a_schema_topic_that_expires_records_is_refused(broker: Any) -> None:
    with connect(broker.address) as client:
        client.create_topic("_forgets", 1, {"cleanup.policy": "delete"})
        with pytest.raises(Refused, match="they would be lost"):
            StoredRegistry(client, "_forgets").open()


@pytest.mark.parametrize("settings", [{}, {"schema.id.serializer": header_schema_id_serializer}])
def test_a_stage_decodes_avro_to_typed_json(broker: Running, settings: dict[str, Any]) -> None:
    columns = {  # Avro type, value, JSON, field type
        "id": ("long", 2**63 - 1, "9223372036854775807", "int64"),
        "note": (["null", "string"], None, "null", "text"),
        "price": (
            {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2},
            Decimal("9" * 28 + ".50"),
            "9" * 28 + ".50",
            "decimal(30,2)",
        ),
        "day": ({"type": "int", "logicalType": "date"}, date(2024, 1, 1), '"2024-01-01"', "date"),
        "at": (
            {"type": "long", "logicalType": "timestamp-millis"},
            datetime(1972, 1, 1, tzinfo=UTC),
            '"1972-01-01T00:00:00+00:00"',
            "timestamptz",
        ),
        "levels": ({"type": "array", "items": "double"}, [0.5, float("nan")], '[0.5,"NaN"]', "float64[]"),
        "raw": ("bytes", b"\0\xff", '{"base64":"AP8="}', "bytes"),
        "order": ("order", {"pieces": 2}, '{"pieces":2}', "json"),
    }
    sale = {
        "type": "record",
        "name": "sale",
        "fields": [{"name": name, "type": column[0]} for name, column in columns.items()],
    }
    with registered(broker.address, f"_decoded_{len(settings)}") as registry:
        registry.client.register_schema("order", avro(AVRO))
        schema, headers = Schema(json.dumps(sale), "AVRO", [SchemaReference("order", "order", 1)]), list[Any]()
        key = AvroSerializer(registry.client, '"string"', conf=settings)(
            "till-1", SerializationContext("sales", MessageField.KEY, headers)
        )
        row = {name: column[1] for name, column in columns.items()}
        value = AvroSerializer(registry.client, schema, conf=settings)(
            row, SerializationContext("sales", MessageField.VALUE, headers)
        )
        record, decoder = Record(key, value, tuple(headers)), AvroDecoder(registry.url)

        decoded = decoder.decode(record)
        assert decoded.key == b"till-1" and [name for name, _ in decoded.headers] == ["hw-types"]
        assert (
            decoded.value
            == ("{" + ",".join(f'"{name}":{column[2]}' for name, column in columns.items()) + "}").encode()
        )
        assert [*map(str, declared_types(decoded).values())] == [column[3] for column in columns.values()]

        plain = Record((2**40).to_bytes(8), b'{"id":1}')
        assert decoder.decode(plain) == plain
        for damaged in (value + b"\0", *(value[:length] for length in range(5, len(value)))):
            with pytest.raises(Refused, match="cannot decode the Avro record"):
                decoder.decode(record._replace(value=damaged))
        with pytest.raises(Refused, match="cannot find schemas/ids/99"):
            decoder.decode(Record(None, b"\0\0\0\0\x63\2"))
        with pytest.raises(Unavailable, match="404") as wrong_path:
            AvroDecoder(registry.url.replace("//", "//user:s3cr/t@") + "/wrong").decode(record)
        assert "s3cr" not in str(wrong_path.value)
    assert decoder.decode(record) == decoded
    with pytest.raises(Unavailable, match="cannot use the schema registry"):
        AvroDecoder(registry.url).decode(record)
