"""The identity of a running stage, gathered from its source and from the system process."""

import os
import socket
from collections.abc import Callable, Iterable, Mapping, Sequence
from pkgutil import resolve_name
from typing import Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.connector_api.claims import Claim, digest
from headworks.connector_api.registry import SOURCES, plain_table
from headworks.errors import Unavailable
from headworks.model.stage.home import StageHome, plain_location
from headworks.model.stage.specs import Address, stage_of_group
from headworks.native.machine import machine_id
from headworks.stage.kafka import notes
from headworks.stage.route import Route
from headworks.stage.windowing.upstream import upstream_of
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.epochs import EPOCHS_MAX
from headworks.streams.protocol.topics import Metadata
from headworks.unit.calls import Endpoint, call

TIMEOUT_S = 5.0
BrokerEpoch = Metadata.Response.Epoch
Reach = Literal["platform", "network", "loopback", "file"]  # platform: one of its topics


class Location(NamedTuple):
    """The identity of a source's database or cluster, and how the stage reaches it."""

    id: str
    reach: Reach


class SourceTopic(NamedTuple):
    """A snapshot of the source topic. `copied`: the offsets of the stage's consumer group there."""

    id: str
    starts: Mapping[int, int]
    ends: Mapping[int, int]
    copied: Mapping[int, int]
    epochs: Sequence[BrokerEpoch] = ()


class Writer(NamedTuple):
    """`claim`: for a new slot. `epochs`: the broker's for a topic of the platform, otherwise the home's."""

    claim: Claim
    reach: Reach
    epochs: Sequence[str]
    home: StageHome
    topic: SourceTopic | None = None


class _Response(msgspec.Struct):
    home: StageHome = StageHome()


def fetch_home() -> StageHome:
    """Ask the system process about the home."""
    endpoint = Endpoint(patience_s=TIMEOUT_S)
    if not (endpoint.path and endpoint.token):
        return StageHome()
    return msgspec.json.decode(call(endpoint, "GET", "/v1/self/stage"), type=_Response).home


class WriterProbe:
    """Identifies the writer of one route."""

    def __init__(self, route: Route, home: Callable[[], StageHome]) -> None:
        self._route, self._fetch_home = route, home
        self._client = route.client(route.source) if route.source.in_kafka and not route.same_cluster else None
        self._is_external = not route.source.is_platform_topic and not route.source.is_shared
        self._home: StageHome | None = None
        self._broker_epoch = ""

    def _current_home(self) -> StageHome:
        """A running stage does not depend on the system process."""
        try:
            self._home = self._fetch_home()
        except Unavailable:
            if self._home is None:
                raise
        return self._home

    def check_shared(self) -> None:
        """Wait while `shared:` would resolve to the wrong topics."""
        for address in (self._route.source, self._route.target):
            if address.is_shared:
                home = self._current_home()
                is_stale = home.has_own_topics and "HEADWORKS_SHARED_BOOTSTRAP" not in os.environ
                if problem := home.shared_problem or ("the shared topics have moved" if is_stale else ""):
                    raise Unavailable(f"cannot use {address.shown}: {problem}")

    def identify(self, source_name: str) -> Writer:
        """The writer as it is now. While a chain changes, `source_name` is the topic that the stage leaves."""
        route, source, topic = self._route, self._route.source, None
        if not SOURCES[source.kind].replayable:  # each node has its own position, which survives a change of address
            source, location = Address("live", "", "", {}), Location("", "loopback")
        elif self._client is None:
            locate = SOURCES[source.kind].scheme.locate
            location = resolve_name(locate)(route) if locate else Location(plain_location(source), "network")
        else:
            topic = self._inspect(self._client, source_name)
            node = os.environ.get("HEADWORKS_TOPICS_NODE", "") if source.is_shared else ""
            location = Location(f"{self._client.id} {node}", "network" if self._is_external else "platform")
        home = self._home or self._current_home()
        claim = Claim(target=plain_table(route.target), location=digest(location.id))
        if topic is not None and not self._is_external:
            epochs = [epoch.id for epoch in topic.epochs]
            claim = replace(claim, group=route.source_group, restore=topic.epochs[-1].restore if epochs else "")
        else:
            epochs = home.epochs
            claim = replace(
                claim,
                table="" if topic else plain_table(source),
                by=source.options.get("by", "").casefold(),
                address=digest(source.kind, plain_location(source)),
                platform=home.platform,
                machine=digest(*machine_id()),
                host=digest(socket.gethostname()),
                restore=home.restore,
            )
        epoch = epochs[-1] if epochs else ""
        return Writer(replace(claim, origin=epoch, epoch=epoch), location.reach, epochs, home, topic)

    def _inspect(self, client: KafkaClient, name: str) -> SourceTopic:
        topic_id, count = id_of(client, name)
        epochs = self._epochs([name], EPOCHS_MAX)
        self._broker_epoch = epochs[-1].id if epochs else ""
        starts, ends = (self.offsets(name, range(count), edge) for edge in (START, END))
        copied = {
            number: committed.offset
            for (topic, number), committed in client.committed(self._route.source_group).items()
            if topic == name and notes.parse(committed).id == topic_id
        }
        return SourceTopic(topic_id, starts, ends, copied, epochs)

    def offsets(self, topic: str, partitions: Iterable[int], edge: int) -> dict[int, int]:
        """The `START` or `END` offsets of a source topic."""
        assert self._client is not None
        offsets = self._client.offsets([(topic, number) for number in partitions], edge)
        return {number: offset for (_, number), offset in offsets.items()}

    def has_upstream(self, topic: str, topic_id: str) -> bool:
        """Whether another stage writes to a source topic."""
        assert self._client is not None
        return upstream_of(self._route, self._client).has_writers(topic, topic_id)

    def _epochs(self, topics: Sequence[str], count: int) -> Sequence[BrokerEpoch]:
        client = self._client
        if self._is_external or not isinstance(client, EmbeddedClient):
            return ()
        requested = [Metadata.Request.Topic(name=name) for name in topics]
        request = Metadata.Request(topics=requested, may_create=False, epochs=count)
        response: Metadata.Response = client.persist(lambda: client.ask(Metadata, request))
        return response.epochs

    def check_epoch(self) -> None:
        """Records of a new broker epoch may only be written under a claim of that epoch."""
        if any(epoch.id != self._broker_epoch for epoch in self._epochs((), 1)):
            raise Unavailable("the source broker has restarted")

    def retire_group(self, group: str, topic: str) -> None:
        """Stop counting the lag of the group that the stage used under a previous address of its target."""
        if self._client is None or stage_of_group(group) != stage_of_group(self._route.source_group):
            return
        for partition, committed in self._client.committed(group).items():
            note = notes.parse(committed)
            if partition[0] == topic and note.kind == notes.HERE:
                retired = notes.text(note._replace(kind=notes.RETIRED))
                self._client.commit_offsets(group, {partition: note.offset}, retired)

    def release(self) -> None:
        """Disconnect, unless `check_epoch` needs the connection."""
        if not self._broker_epoch:
            self.close()

    def close(self) -> None:
        """Disconnect."""
        if self._client is not None:
            self._client.close()
