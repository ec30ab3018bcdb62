"""The embedded broker as a cluster of one node: a connection that is made when it is needed, and made again.

    with Cluster("127.0.0.1:20417") as cluster:
        cluster.topics()                                # what there is
        cluster.ask(ListOffsets, ListOffsets.Request(…))

Not for several threads at once. Read next: `records.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any, Self, TypeVar

from headworks.errors import Refused, Unavailable
from headworks.polling import HasFileno
from headworks.streams.client.connection import BrokerConnection
from headworks.streams.client.errors import check
from headworks.streams.client.interface import PATIENCE_S
from headworks.streams.client.retry import persist
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import Api
from headworks.streams.protocol.topics import Metadata

T = TypeVar("T")
SEVERAL_NODES = "several_nodes"


def address_of(text: str) -> tuple[str, int]:
    """`127.0.0.1:9092` or `[::1]:9092` as (host, port)."""
    host, _, port = text.strip().rpartition(":")
    if not host or not port.isdecimal():
        raise Refused(f"cannot connect to {text!r}: expected HOST:PORT")
    return host.strip("[]"), int(port)


class Cluster:
    """The broker at an address. `patience_s`: so long work is tried again, and `on_wait` gets the reason when that
    takes long. `home`: where the broker keeps its files, if we may read them: they tell what is damaged, for which the
    protocol has no words.
    """

    on_wait: Callable[[Unavailable], object] | None = None
    is_single_broker = True
    cancel: HasFileno | None = None  # see `BrokerConnection`

    def __init__(self, address: str, patience_s: float = PATIENCE_S, home: Path | None = None) -> None:
        self._address, self.patience_s, self.home = address, patience_s, home
        self._place = address_of(address)
        self._connection: BrokerConnection | None = None
        self.id, self.node_ids = "", tuple[int, ...]()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def another(self, patience_s: float) -> Self:
        """The same broker with a connection of its own, for another thread."""
        other = type(self)(self._address, patience_s, self.home)
        other.on_wait = self.on_wait
        return other

    def close(self) -> None:
        """Hang up; the cluster may be used again."""
        if self._connection is not None:
            self._connection.close()
        self._connection = None

    def persist(self, work: Callable[[], T]) -> T:
        """The result of `work`, which is done again while it raises `Unavailable`."""
        return persist(work, self.patience_s, self.on_wait, self.close)

    def _connect(self) -> BrokerConnection:
        return BrokerConnection(self._place)

    def _connected(self) -> BrokerConnection:
        if self._connection is None or self._connection.is_closed:
            self._connection = self._connect()
            self._connection.cancel = self.cancel
        return self._connection

    def ask(self, kind: type[Api], request: Any, wait_s: float = 0.0) -> Any:
        """The answer to a request; `wait_s` is how long the broker may take on purpose."""
        return self._connected().ask(kind, request, wait_s)

    def ask_all(self, requests: Sequence[tuple[type[Api], Any]], wait_s: float = 0.0) -> list[Any]:
        """The answers to a few small requests, with one round trip. Each is carried out, also if one before fails."""
        return self._connected().ask_all(requests, wait_s)

    def topics(
        self, names: Iterable[str] | None = None, *, may_create: bool = False
    ) -> dict[str, Metadata.Response.Topic]:
        """Topics with their partitions, by name; all of them, or those named: NotFound when one is not there, unless
        the broker may create it.
        """
        asked = None if names is None else [Metadata.Request.Topic(name=name) for name in names]
        answer = self.ask(Metadata, Metadata.Request(topics=asked, may_create=may_create))
        self.id, self.node_ids = answer.cluster or "", tuple(node.id for node in answer.nodes)
        if self.is_single_broker and len(self.node_ids) > 1:
            hint = f"use kafka://{self._address} to connect to the whole cluster"
            told = f"cannot use {self._address} as an embedded broker: it is part of a Kafka cluster"
            raise Refused(told, hint=hint, code=SEVERAL_NODES)
        found = {}
        for topic in sorted(answer.topics, key=lambda one: str(one.name)):
            what = f"describe topic {topic.name}"
            if may_create and topic.error == error_codes.UNKNOWN_TOPIC:  # it is being made
                raise Unavailable(f"cannot {what}: it is not available yet")
            check(topic.error, what)
            found[str(topic.name)] = topic
        return found
