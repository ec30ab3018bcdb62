"""The diagnostics of the Kafka cluster client when no node is reachable."""

from __future__ import annotations

import pytest
from confluent_kafka import KafkaError

from headworks.errors import Denied
from headworks.streams.kafka.errors import Reports

NODE = "sasl_ssl://k1:9093/bootstrap: "


@pytest.mark.parametrize(
    ("code", "said", "told"),
    [
        (
            KafkaError._AUTHENTICATION,
            "SASL authentication error: Authentication failed (after 5ms in state AUTH_REQ)",
            "cannot reach the broker at k1:9093: SASL authentication error: Authentication failed",
        ),
        (
            KafkaError._SSL,
            "SSL handshake failed: certificate verify failed (after 7ms in state SSL_HANDSHAKE)",
            "cannot reach the broker at k1:9093: certificate verify failed",
        ),
    ],
)
def test_a_refused_client_fails_immediately(code: int, said: str, told: str) -> None:
    reports = Reports()
    reports(KafkaError(code, NODE + said))
    with pytest.raises(Denied) as refused:
        reports.check()
    assert refused.value.message == told
    assert "user, password" in refused.value.hint


def test_an_unavailable_node_is_retryable() -> None:
    reports = Reports()
    reports(KafkaError(KafkaError._TRANSPORT, f"{NODE}Connect to ipv4#10.0.0.7:9093 failed: Connection refused"))
    reports.check()
    assert reports.away == "cannot reach the broker at k1:9093: connection refused"
    reports.clear()
    assert reports.away == ""
