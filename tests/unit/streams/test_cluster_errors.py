"""The diagnostics of the Kafka cluster client when no node is reachable."""

import socket

import pytest
from confluent_kafka import KafkaError

from headworks.errors import Denied, Unavailable
from headworks.streams.kafka import client
from headworks.streams.kafka.connection import ClusterConnection
from headworks.streams.kafka.errors import Reports
from headworks.streams.kafka.handles import make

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


def test_a_client_connects_to_all_brokers_only_after_a_stall(monkeypatch: pytest.MonkeyPatch) -> None:
    are_sparse = list[bool]()

    def recording_make(kind: type[object], settings: dict[str, object]) -> object:
        are_sparse.append(bool(settings["enable.sparse.connections"]))
        return make(kind, settings)

    monkeypatch.setattr(client, "make", recording_make)
    monkeypatch.setattr(client, "REQUEST_TIMEOUT_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        cluster = client.ClusterClient(ClusterConnection((f"127.0.0.1:{silent.getsockname()[1]}",)))
        for stall_s, all_connected_s in ((300, 300), (0, 300), (0, 300), (0, 300), (0, 0)):
            monkeypatch.setattr(client, "STALL_S", stall_s)
            monkeypatch.setattr(client, "ALL_CONNECTED_S", all_connected_s)
            with pytest.raises(Unavailable):
                cluster.reach()
        cluster.close()
    assert are_sparse == [True, False, True]
