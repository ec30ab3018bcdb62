"""Topics of the platform, of all nodes (`shared:`) and of other Kafka clusters.

The stage engine itself is built on topics, so the code is in `stage/kafka/`.
"""

import re
from collections.abc import Collection

from headworks.connector_api.declaration import (
    UNRESOLVED,
    Connector,
    Problem,
    Scheme,
    split_options,
)
from headworks.connector_api.topics import TOPIC, TOPIC_SLOTS
from headworks.model.stage.specs import Address, is_topic
from headworks.streams.kafka.connection import CHECK_HOST, MECHANISMS, PROPERTIES, PROTOCOL, PROTOCOLS, settings_in

KAFKA_PORT = 9092
CODECS = ("gzip", "zstd", "lz4", "snappy", "none")
SETTINGS = (PROTOCOL, CHECK_HOST, *PROPERTIES.values())  # passed to librdkafka


def _codec(value: str) -> Problem | None:
    return None if value in CODECS else Problem(f"`{value}` is not a compression codec", misspelled=(value, CODECS))


def _parse_kafka(text: str, declared: Collection[str]) -> Address:
    url, options = split_options(text, declared)
    servers, _, topic = url.removeprefix("//").partition("/")
    topic, _, query = topic.partition("?")
    if not servers or not is_topic(topic):
        raise ValueError("the address needs a broker and a topic; use the form kafka://central:9093/readings")
    with_ports = (host if re.search(r":\d+$", host) else f"{host}:{KAFKA_PORT}" for host in servers.split(","))
    return Address("kafka", f"kafka://{','.join(with_ports)}{query and '?'}{query}", topic, options)


def _validate_connection(address: Address) -> Problem | None:
    """Reject inconsistent settings: a typo must not send a password in plain text."""
    given = settings_in(address.place)
    if given.keys() & {"compression.type", "compression.codec"}:
        return Problem("the codec is not a connection setting", "write `compression=zstd`")
    if unknown := next((name for name in given if name not in SETTINGS), None):
        return Problem(f"unknown connection setting `{unknown}`", misspelled=(unknown, SETTINGS))
    if (mechanism := given.get("sasl.mechanism", UNRESOLVED)) not in (*MECHANISMS, UNRESOLVED):
        return Problem(f"unknown sasl.mechanism `{mechanism}`", f"allowed: {', '.join(MECHANISMS)}")
    if given.get(PROTOCOL) == UNRESOLVED:
        return None
    protocol = given.get(PROTOCOL, "PLAINTEXT").upper()
    if protocol not in PROTOCOLS:
        return Problem(f"unknown {PROTOCOL} `{given[PROTOCOL]}`", f"allowed: {', '.join(PROTOCOLS)}")
    logs_in = "SASL" in protocol or any(name.startswith("sasl.") for name in given)
    for name in given:
        if name != PROTOCOL and name.partition(".")[0].upper() not in protocol:
            hint = f"write `{PROTOCOL}={'SASL_' * logs_in}SSL`"
            return Problem(f"`{name}` cannot be used with the protocol {protocol}", hint)
    missing = [name for name in SETTINGS if logs_in and name.startswith("sasl.") and not given.get(name)]
    return Problem(f"SASL authentication requires `{missing[0]}`", f"add `&{missing[0]}=…`") if missing else None


def _plaintext_remedy(address: Address) -> str:
    is_plaintext = settings_in(address.place).get(PROTOCOL, "").upper() == "SASL_PLAINTEXT"
    return f"write `{PROTOCOL}=SASL_SSL`" if is_plaintext else ""


KAFKA = Scheme(
    "kafka",
    "Kafka",
    _parse_kafka,
    extra="kafka",
    slots=TOPIC_SLOTS,
    form="kafka://HOST:PORT/TOPIC",
    plaintext_remedy=_plaintext_remedy,
)
_GUARANTEE = "exactly once, within the topic's retention"
SOURCES = (
    Connector(TOPIC, "headworks.stage.kafka.topics:create_source", guarantee=_GUARANTEE),
    Connector(KAFKA, "headworks.stage.kafka.topics:create_source", validate=_validate_connection, guarantee=_GUARANTEE),
)
_IMMUTABLE = "topics are immutable, so other readers keep the old results"
TARGETS = (
    Connector(
        TOPIC, "headworks.stage.kafka.topic_target:create_target", {"compression": _codec}, recompute_refusal=_IMMUTABLE
    ),
    Connector(
        KAFKA,
        "headworks.stage.kafka.topic_target:create_target",
        {"compression": _codec},
        validate=_validate_connection,
        recompute_refusal=_IMMUTABLE,
    ),
)
EXTRAS = {"kafka": ("confluent_kafka",)}
