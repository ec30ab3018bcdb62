"""Selects a Kafka client: the built-in one for the embedded broker, confluent-kafka for an external cluster.

    with connect("127.0.0.1:20417", home=home) as client: …
    with connect(ClusterConnection(("k1:9092", "k2:9092"))) as client: …

confluent-kafka is an optional dependency, imported from here on demand.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from headworks.errors import Denied, Refused, Unavailable
from headworks.foundation import installer
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import RETRY_TIMEOUT_S, KafkaClient
from headworks.streams.kafka.connection import SCHEME, ClusterConnection
lazy from headworks.streams.kafka.client import ClusterClient

DRIVER = "confluent_kafka"
ClusterAddress = str | ClusterConnection


def connect(address: ClusterAddress, patience_s: float = RETRY_TIMEOUT_S, home: Path | None = None) -> KafkaClient:
    """Create a client for the embedded broker or an external cluster.

    `address` is a `ClusterConnection`, a `kafka://` URL for a cluster without TLS and SASL, or the address of an
    embedded broker. A list of addresses always means a cluster. `home` is the embedded broker's home, if readable.
    """
    is_address = isinstance(address, str) and address.startswith(SCHEME)
    if isinstance(address, str) and (is_address or "," in address):
        address = ClusterConnection.from_url(address)
    if isinstance(address, str):
        return EmbeddedClient(address, patience_s, home)
    try:
        return ClusterClient(address, patience_s, is_address=is_address)
    except ImportError as error:
        if (error.name or "").partition(".")[0] != DRIVER:
            raise
        raise Refused(
            "cannot use an external Kafka cluster: the package confluent-kafka is not installed",
            hint=installer.install_command("kafka"),
            code="missing_package",
        ) from error


class LastingClient:
    """Keeps the connection to an external cluster open between polls, to avoid reauthenticating. Not thread-safe."""

    def __init__(self, patience_s: float) -> None:
        self._timeout_s = patience_s
        self._address: ClusterAddress = ""
        self._client: KafkaClient | None = None

    @contextmanager
    def at(self, place: ClusterAddress) -> Iterator[KafkaClient]:
        """Provide a client for this address, reconnecting if it has changed."""
        if self._client is None or place != self._address:
            self.close()
            self._address, self._client = place, connect(place, self._timeout_s)
        try:
            yield self._client
        except Denied, Unavailable:  # a new connection would pick up a corrected certificate
            self.close()
            raise
        if isinstance(place, str):
            self.close()

    def close(self) -> None:
        """Disconnect. The next use reconnects."""
        if self._client is not None:
            self._client.close()
        self._client = None
