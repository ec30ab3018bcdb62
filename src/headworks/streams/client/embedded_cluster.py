"""Presents the embedded broker as a single-node cluster, connecting and reconnecting on demand.

    with Cluster("127.0.0.1:20417") as cluster:
        cluster.topics()                                # topic metadata
        cluster.ask(ListOffsets, ListOffsets.Request(…))

Not thread-safe. Read next: `records.py`.
"""

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Self

from headworks.errors import Refused, Unavailable
from headworks.native.polling import HasFileno
from headworks.streams.client.connection import LONG_POLL_S, BrokerConnection
from headworks.streams.client.errors import check
from headworks.streams.client.interface import RETRY_TIMEOUT_S
from headworks.streams.client.retry import persist
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import Api
from headworks.streams.protocol.topics import Metadata

SEVERAL_NODES = "several_nodes"


def address_of(text: str) -> tuple[str, int]:
    """Parse `127.0.0.1:9092` or `[::1]:9092` into (host, port)."""
    host, _, port = text.strip().rpartition(":")
    if not host or not port.isdecimal():
        raise Refused(f"cannot connect to {text!r}: expected HOST:PORT")
    return host.strip("[]"), int(port)


class Cluster:
    """The broker at an address.

    `persist` retries for `patience_s`, and passes the error to `on_wait` if that takes long. `home` locates the
    broker's files, if they are readable; they supply details of corruption that the protocol cannot express.
    """

    on_wait: Callable[[Unavailable], object] | None = None
    is_single_broker = True
    cancel: HasFileno | None = None  # see `BrokerConnection`
    long_poll_s = LONG_POLL_S
    lender: Cluster | None = None  # a client of the same thread, whose connection this one uses instead of its own

    def __init__(self, address: str, patience_s: float = RETRY_TIMEOUT_S, home: Path | None = None) -> None:
        self._address, self.patience_s, self.home = address, patience_s, home
        self._bootstrap = address_of(address)
        self._connection: BrokerConnection | None = None
        self.id, self.node_ids = "", tuple[int, ...]()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def another(self, patience_s: float) -> Self:
        """Create a client for the same broker with its own connection, for another thread."""
        other = type(self)(self._address, patience_s, self.home)
        other.on_wait = self.on_wait
        return other

    def close(self) -> None:
        """Disconnect. The next request reconnects."""
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    def persist[T](self, work: Callable[[], T]) -> T:
        """Return the result of `work`, retrying while it raises `Unavailable`."""
        return persist(work, self.patience_s, self.on_wait, self.close)

    def _connect(self) -> BrokerConnection:
        return BrokerConnection(self._bootstrap)

    def _connected(self) -> BrokerConnection:
        if self.lender is not None:
            return self.lender._connected()
        if self._connection is None or self._connection.is_closed:
            self._connection = self._connect()
            self._connection.cancel = self.cancel
            self._connection.long_poll_s = self.long_poll_s
        return self._connection

    def ask(self, kind: type[Api], request: Any, wait_s: float = 0.0) -> Any:
        """Send a request and return its response. `wait_s` is how long the broker may deliberately delay it."""
        return self._connected().ask(kind, request, wait_s)

    def ask_all(self, requests: Sequence[tuple[type[Api], Any]], wait_s: float = 0.0) -> list[Any]:
        """Send a few small requests in one round trip. Each is executed even if an earlier one fails."""
        return self._connected().ask_all(requests, wait_s)

    def topics(
        self, names: Iterable[str] | None = None, *, may_create: bool = False
    ) -> dict[str, Metadata.Response.Topic]:
        """Return the metadata of the named topics, or of all topics.

        Raises `NotFound` for a missing topic, unless the broker may create it.
        """
        requested = None if names is None else [Metadata.Request.Topic(name=name) for name in names]
        response = self.ask(Metadata, Metadata.Request(topics=requested, may_create=may_create))
        self.id, self.node_ids = response.cluster or "", tuple(node.id for node in response.nodes)
        if self.is_single_broker and len(self.node_ids) > 1:
            hint = f"use kafka://{self._address} to connect to the whole cluster"
            message = f"cannot use {self._address} as an embedded broker: it is part of a Kafka cluster"
            raise Refused(message, hint=hint, code=SEVERAL_NODES)
        topics = {}
        for topic in sorted(response.topics, key=lambda t: str(t.name)):
            action = f"describe topic {topic.name}"
            if may_create and topic.error == error_codes.UNKNOWN_TOPIC:  # creation is in progress
                raise Unavailable(f"cannot {action}: it is not available yet")
            check(topic.error, action)
            topics[str(topic.name)] = topic
        return topics
