"""Which topics a node uses and advertises, with a real store but no broker or link."""

import asyncio
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.home import Layout
from headworks.model.cluster.placement import NodeChoice
from headworks.model.events import Requested
from headworks.model.health.conditions import ConditionRegistry
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import StageSpec
from headworks.model.state import Instance, Run
from headworks.nodes import topic_location
from headworks.nodes.identity import host_and_port
from headworks.nodes.topic_location import TopicLocation
from headworks.store import Store
from headworks.streams.access import OTHER_NODE
from headworks.streams.broker.authorizer import Authorizer
from headworks.streams.protocol.fetch import Fetch
from headworks.system.cluster.members import Alive, Member, Seen
from headworks.system.cluster.mirror import decode, encode
from headworks.system.cluster.topics.cluster_topics import ClusterTopics, Named
from headworks.system.processes.broker import Broker
from headworks.system.scheduling.streams_engine import StreamsEngine
from support.nodes import Authority
from support.store import Engines, asynchronous
from support.waiting import until, wait_for_async

STAGE = UnitSpec("main", "uplink", "service", ("stage",), "/", stage=StageSpec("buffer", ("shared:readings",)))
SERVICE = UnitSpec("main", "web", "service", ("web",), "/")


class Node:
    """The node `edge`, in a cluster whose first node is `first`. `asked` lists its restart requests."""

    def __init__(self, home: Path, store: Store) -> None:
        self.home, self.store, self.asked = home, store, list[str]()
        Authority().node(home, "edge")
        spec = PlatformSpec("plant", {unit_spec.full_name: unit_spec for unit_spec in (STAGE, SERVICE)})
        self.state = SimpleNamespace(spec=spec, instances={}, shutting_down=False)
        self.seen = {name: Seen(Member("127.0.0.1:1", "01", 0), Alive("1", 0, 0), 0) for name in ("first", "edge")}
        self.start_again()

    def start_again(self) -> None:
        """A new system process."""
        members = SimpleNamespace(seen=self.seen, trouble="", is_up=lambda _: True)
        nodes: Any = SimpleNamespace(shared=self.store, members=members, removed_from="", apps=None)
        boot: Any = SimpleNamespace(on_seen=[], on_own=[])
        controller: Any = SimpleNamespace(
            state=self.state, on_commit=[], report=self._report, now=lambda: SimpleNamespace(wall=0.0)
        )
        controller.conditions = ConditionRegistry()
        self.broker = Broker(str(self.home), controller, boot)
        self.topics = ClusterTopics(str(self.home), nodes, self.broker, boot)

    def _report(self, event: Requested) -> None:
        assert event.request.verb == "restart"
        self.asked += event.request.targets

    def runs(self, unit: UnitSpec, number: int, *, up: bool = True) -> None:
        name = unit.full_name
        self.state.instances[name] = Instance(name, name, up=up, run=Run(f"{name}#{number}", number, "", "", 1, 0.0))

    def has_records(self) -> None:
        (self.home / Layout.TOPICS / "buffer-0").mkdir(parents=True)
        (self.home / Layout.TOPICS / "buffer-0" / f"{5:020}.log").touch()

    async def named(self, key: str) -> str:
        entry = (await self.store.get(f"/topics/{key}")).entry
        return "" if entry is None else decode(entry.value, Named).node

    async def store_on(self, name: str) -> TopicLocation:
        await self.store.put("/topics/place", encode(Named(name)))

        async def follows() -> bool:
            await self.topics._turn()
            return self.broker.topic_place.is_needed and self.broker.topic_place.node == name

        await wait_for_async(follows)
        return self.broker.topic_place


@asynccontextmanager
async def node(folder: Path) -> AsyncIterator[Node]:
    async with Engines("embedded", folder).open() as store:
        edge_node = Node(folder / "home", store)
        try:
            await edge_node.topics.update()
            yield edge_node
        finally:
            edge_node.topics._follow(None)


@asynchronous
async def test_running_stages_restart_when_the_shared_broker_address_changes(tmp_path: Path) -> None:
    async with node(tmp_path) as edge:
        edge.runs(STAGE, 1)
        edge.runs(SERVICE, 1)
        await edge.store_on("first")
        assert edge.broker.topic_place.role == "uses" and edge.asked == []
        await edge.topics.choose("own")
        assert edge.asked == ["main/uplink"]
        edge.start_again()  # before the request was recorded
        await edge.topics.update()
        assert edge.asked == 2 * ["main/uplink"]
        edge.runs(STAGE, 2)
        await edge.topics.update()
        assert len(edge.asked) == 2
        edge.runs(STAGE, 2, up=False)
        await edge.topics.choose("shared")
        assert len(edge.asked) == 2, "a stage that a user has stopped is not started"


@asynchronous
async def test_stages_of_a_node_that_leaves_do_not_begin_to_deliver_to_itself(tmp_path: Path) -> None:
    async with node(tmp_path) as edge:
        await edge.topics.choose("own")
        edge.runs(STAGE, 1)
        (edge.home / Layout.NODE_IDENTITY).unlink()
        await edge.topics.update()
        assert topic_location.read(edge.home) == edge.broker.topic_place == TopicLocation() and edge.asked == []


@asynchronous
async def test_the_topic_node_choice_and_its_port_survive_a_restart(tmp_path: Path) -> None:
    async with node(tmp_path) as edge:
        await edge.topics.choose("own")
        address = edge.broker.topic_place.shared_address
        edge.start_again()
        with socket.create_server(host_and_port(address)):  # the link keeps running
            await edge.topics.update()
        assert edge.broker.topic_place.shared_address == address and not edge.topics.warning()


@asynchronous
async def test_records_of_a_node_that_has_stored_the_topics_stay_in_use_despite_an_older_choice(tmp_path: Path) -> None:
    async with node(tmp_path) as edge:
        await edge.topics.choose("shared")
        assert (await edge.store_on("edge")).role == "stores"
        edge.has_records()
        assert (await edge.store_on("first")).role == "own"
        assert "edge keeps its local topics" in edge.topics.warning()


@pytest.mark.parametrize(("members", "stores"), [(("first", "edge"), "first"), (("edge",), "edge")])
@asynchronous
async def test_a_node_that_needs_topics_chooses_a_member_to_host_them(
    tmp_path: Path, members: tuple[str, ...], stores: str
) -> None:
    async with node(tmp_path) as edge:
        for name in edge.seen.keys() - set(members):
            del edge.seen[name]

        async def named() -> str:
            await edge.topics._turn()
            return await edge.named("place")

        assert await wait_for_async(named) == stores


@asynchronous
async def test_the_first_of_two_concurrent_nodes_chooses_the_topic_node(tmp_path: Path) -> None:
    async with node(tmp_path) as edge:
        edge.topics._follow(edge.store)
        mirror, following = edge.topics._mirror, edge.topics._following
        assert mirror is not None and following is not None
        await until(lambda: mirror.place is not None)
        following.cancel()  # a delayed update
        with suppress(asyncio.CancelledError):
            await following
        await edge.store.put("/topics/place", encode(Named("north")))
        await edge.topics._turn()
        assert await edge.named("place") == "north"


@asynchronous
async def test_a_node_announces_when_it_gains_or_gives_up_its_own_topics(tmp_path: Path) -> None:
    async with node(tmp_path) as edge:

        async def is_told(expected: str) -> bool:
            await edge.topics._turn()
            return await edge.named("own/edge") == expected

        await edge.store.put("/topics/own/removed", encode(Named("removed")))
        await edge.topics.choose("own")
        await wait_for_async(lambda: is_told("edge"))
        assert edge.topics.with_own_topics() == ["edge"]
        await edge.topics.choose("shared")
        await wait_for_async(lambda: is_told(""))


@asynchronous
async def test_the_link_takes_the_broker_address_only_after_the_broker_exits(tmp_path: Path) -> None:
    async with node(tmp_path) as edge:
        for run, expected in (("@broker#1", ()), ("", (edge.broker.bootstrap(),))):
            edge.broker.process.run = run
            await edge.topics.update()
            link = edge.topics._wanted()
            assert link is not None and link.arguments[1:] == expected


@asynchronous
async def test_the_link_is_started_again_when_another_node_stores_the_topics(tmp_path: Path) -> None:
    async with node(tmp_path) as edge:
        edge.seen["north"], settings = edge.seen["first"], set()
        for name in ("first", "north"):
            await edge.store_on(name)
            link = edge.topics._wanted()
            assert link is not None
            settings.add(link.settings)
        assert len(settings) == 2, "else its clients would go on writing to the node that stored them before"


@pytest.mark.parametrize("kind", ["task", "service"])
def test_triggers_of_a_unit_that_may_move_read_the_shared_topics(tmp_path: Path, kind: Any) -> None:
    streams = StreamsEngine(str(tmp_path), nodes=TopicLocation("own", "first", "edge", port=7))
    for choice, is_shared in ((NodeChoice(), True), (NodeChoice(every=True), False), (None, False)):
        unit = UnitSpec("shop", "count", kind, ("count",), "/", triggers=(Data(topic="orders"),), node=choice)
        unit_streams = streams.for_unit(unit)
        assert unit_streams.is_remote == is_shared == (unit_streams.place() == "127.0.0.1:7")


def test_why_queries_the_topic_node_only_for_units_that_use_it() -> None:
    def stage(source: str, target: str, node: NodeChoice | None = None) -> UnitSpec:
        return UnitSpec("main", "a", "service", ("a",), "/", stage=StageSpec(source, (target,)), node=node)

    def roles(unit: UnitSpec) -> list[str]:
        every: tuple[topic_location.Role, ...] = "stores", "uses", "own"
        return [role for role in every if topic_location.needs_other_node(unit, role)]

    assert roles(STAGE) == roles(stage("shared:a", "b")) == roles(stage("a", "b", NodeChoice())) == ["uses", "own"]
    assert roles(stage("a", "b")) == ["uses"]
    assert roles(SERVICE) == roles(stage("kafka://k/a", "parquet:b/")) == []


def test_a_broker_that_started_before_the_cluster_admits_other_nodes(tmp_path: Path) -> None:
    """The broker only polls its access files, and the first client of a new node may arrive sooner."""
    controller: Any = SimpleNamespace(state=SimpleNamespace(spec=None), on_commit=[])
    boot: Any = SimpleNamespace(on_seen=[], on_own=[])
    Broker(str(tmp_path), controller, boot)._prepare()
    authorizer = Authorizer(tmp_path)
    authorizer.refresh()

    def is_guest(uid: int | None) -> bool:
        connection = SimpleNamespace(uid=uid, login=None, edge=None, secure=False)
        request: Any = SimpleNamespace(api=Fetch, connection=connection)
        return authorizer.user(request) is not None

    assert (is_guest(OTHER_NODE), is_guest(None)) == (False, True)
