"""The messages for Kafka cluster errors, and which errors are retried."""

import pytest
from confluent_kafka import KafkaError

from headworks.errors import Denied, Error, Refused
from headworks.streams.kafka.errors import Reports, translate_error

HANDSHAKE = "sasl_ssl://k1:9093/1: SASL PLAIN mechanism handshake failed: {}: broker's supported mechanisms: {}"


@pytest.mark.parametrize(
    ("error", "kind", "told"),
    [
        (KafkaError(44, "Topic replication factor must be 3"), Refused, "topic replication factor must be 3"),
        (KafkaError(44), Refused, "policy violation"),
        (KafkaError(29), Denied, "the Kafka user lacks an ACL permission for the topic"),
        (KafkaError(30, "FindCoordinator response error: Group authorization failed."), Denied, "for the group"),
        (KafkaError(10), Refused, "the batch exceeds the topic's size limit"),
    ],
)
def test_errors_include_the_reason_from_the_cluster(error: KafkaError, kind: type[Error], told: str) -> None:
    translated = translate_error(error, "create the topic a")
    assert type(translated) is kind
    assert translated.message.startswith("cannot create the topic a: ") and told in translated.message


def test_a_disconnect_during_the_handshake_is_not_an_authentication_failure() -> None:
    """librdkafka calls both an authentication failure."""
    reports = Reports()
    reports(KafkaError(KafkaError._AUTHENTICATION, HANDSHAKE.format("Local: Broker transport failure", "(n/a)")))
    reports.check()
    reports(KafkaError(KafkaError._AUTHENTICATION, HANDSHAKE.format("Broker: Unsupported SASL mechanism", "SCRAM")))
    with pytest.raises(Denied, match="unsupported SASL mechanism: broker's supported mechanisms: SCRAM"):
        reports.check()
