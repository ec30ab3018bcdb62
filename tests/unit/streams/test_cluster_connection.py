"""How a connection to a Kafka cluster becomes the settings of a client, and reaches units."""

import confluent_kafka
import msgspec
import pytest

from headworks.streams.kafka.connection import ClusterConnection

PLAIN = ClusterConnection(("k1:9092", "[::1]:9092"))
FULL = ClusterConnection(
    ("k1:9093",),
    tls=True,
    ca="/c/ca.pem",
    certificate="/c/own.pem",
    key="/c/own.key",
    key_password="passphrase",
    check_host=False,
    mechanism="SCRAM-SHA-512",
    username="plant",
    password="pass=word, 'with' all\\kinds",
)


def test_a_connection_maps_to_librdkafka_settings() -> None:
    assert PLAIN.librdkafka() == {"bootstrap.servers": "k1:9092,[::1]:9092", "security.protocol": "PLAINTEXT"}
    assert FULL.librdkafka() == {
        "bootstrap.servers": "k1:9093",
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": "/c/ca.pem",
        "ssl.certificate.location": "/c/own.pem",
        "ssl.key.location": "/c/own.key",
        "ssl.key.password": "passphrase",
        "ssl.endpoint.identification.algorithm": "none",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "plant",
        "sasl.password": "pass=word, 'with' all\\kinds",
    }


@pytest.mark.parametrize(
    ("tls", "mechanism", "protocol"),
    [(False, "", "PLAINTEXT"), (True, "", "SSL"), (False, "PLAIN", "SASL_PLAINTEXT"), (True, "PLAIN", "SASL_SSL")],
)
def test_protocols_use_kafka_names(tls: bool, mechanism: str, protocol: str) -> None:
    connection = ClusterConnection(("k1:9092",), tls=tls, mechanism=mechanism, username="u", password="p")
    assert connection.protocol == protocol
    confluent_kafka.Consumer({**connection.librdkafka(), "group.id": "g"}).close()  # refuses unknown settings


@pytest.mark.parametrize("connection", [PLAIN, FULL])
def test_a_unit_finds_the_same_connection_in_its_environment(connection: ClusterConnection) -> None:
    assert ClusterConnection.from_environment(connection.environment()) == connection


@pytest.mark.parametrize(
    "connection", [PLAIN, FULL, msgspec.structs.replace(FULL, mechanism="", ca="", check_host=True)]
)
def test_the_configuration_stores_a_connection_as_one_string(connection: ClusterConnection) -> None:
    assert ClusterConnection.from_url(connection.url()) == connection


def test_connections_are_formatted_as_urls() -> None:
    assert PLAIN.url() == "kafka://k1:9092,[::1]:9092"  # the format of older files
    secret = ClusterConnection(("k1:9093",), tls=True, mechanism="PLAIN", username="a&b", password="${file:/e/a b}")
    assert secret.url() == (
        "kafka://k1:9093?security.protocol=SASL_SSL&sasl.mechanism=PLAIN"
        "&sasl.username=a%26b&sasl.password=${file:/e/a b}"
    )


def test_any_program_can_turn_the_variables_into_settings() -> None:
    """The rule that `docs/topics/external-kafka.md` gives to programs with other clients."""
    prefix = "HEADWORKS_KAFKA_"
    settings = {
        name.removeprefix(prefix).lower().replace("_", "."): value
        for name, value in {**FULL.environment(), "HOME": "/"}.items()
        if name.startswith(prefix)
    }
    assert settings == FULL.librdkafka()


def test_without_a_cluster_there_is_no_connection() -> None:
    assert ClusterConnection.from_environment({}) is None
    assert ClusterConnection.from_environment({"HEADWORKS_KAFKA_BOOTSTRAP_SERVERS": "127.0.0.1:9092"}) is None


def test_secrets_are_not_shown() -> None:
    for shown in (repr(FULL), str(FULL), f"{[FULL]}"):
        assert "plant" in shown
        assert "pass=word" not in shown
        assert "passphrase" not in shown
    assert FULL.secrets == ("passphrase", "pass=word, 'with' all\\kinds")
    assert msgspec.structs.replace(FULL, password="") != FULL
