"""The requests of `hw topic migrate`. Read next: `system/cluster/topics/hosted_topics.py`."""

from importlib.util import find_spec

import msgspec

from headworks.errors import Error, NotFound
from headworks.model.stage.specs import SHARED, without_topic_options
from headworks.nodes.topic_location import HostedKafka
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of
from headworks.system.cluster.membership import ONE_NODE
lazy from headworks.streams.broker.journal_topics import is_reserved
lazy from headworks.system.cluster.peers import Question

PATH = "/v1/nodes/topics/migration"
BODY_BYTES_MAX = 1 << 20


class NodeMigration(msgspec.Struct, frozen=True):
    """A node's part in the migration. `obstacles` lists the features that would stop working on it."""

    node: str
    switched: bool = False
    reachable: bool = True
    obstacles: list[str] = []
    schema: str = "hw.node-topic-migration/1"


class MigrationBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """With `kafka`, the request commits the migration."""

    kafka: HostedKafka | None = None


class MigrationShape(msgspec.Struct, frozen=True):
    """`paused`: the embedded broker has stopped for the migration. Edge nodes are not queried."""

    paused: bool
    servers: list[NodeMigration]
    edges: list[str]
    schema: str = "hw.topic-migration-state/1"


@endpoint("GET", PATH, role="admin", nodes=True)
async def node_migration(context: ApiContext, http: Http) -> NodeMigration:
    """Show whether this node can use, or uses, the migrated topics."""
    shared = context.node_topics.shared
    switched = shared is not None and shared.has_switched()
    return NodeMigration(context.broker.topic_place.here, switched, obstacles=_obstacles(context))


@endpoint("POST", PATH, role="admin", body=MigrationBody)
async def advance_migration(context: ApiContext, http: Http) -> MigrationShape:
    """Pause or switch the topics for a running `hw topic migrate`, and show the state of all servers."""
    body, shared, members = (
        await body_of(http, MigrationBody, BODY_BYTES_MAX),
        context.node_topics.shared,
        context.nodes.members,
    )
    if shared is None or members is None:
        raise NotFound(
            "cannot migrate the topics: this platform is not part of a cluster", hint=ONE_NODE, code="one_node"
        )
    await shared.update(migrated_to=body.kafka)
    shared.changed()
    peers, servers = context.nodes.peers, [await node_migration(context, http)]
    requests = {name: Question("GET", PATH) for name in peers.names if not members.is_edge(name)}
    for name, response in (await peers.ask_all(requests)).items():
        if isinstance(response, Error):
            servers.append(NodeMigration(name, reachable=False))
        elif response.status == 200:
            servers.append(msgspec.json.decode(response.body, type=NodeMigration))
        else:
            servers.append(NodeMigration(name, obstacles=[f"it responded with HTTP status {response.status}"]))
    is_paused = context.broker.is_paused and not context.broker.process.run
    return MigrationShape(is_paused, servers, sorted(filter(members.is_edge, members.seen)))


def _obstacles(context: ApiContext) -> list[str]:
    spec, role = context.controller.state.spec, context.broker.topic_place.role
    obstacles = [] if find_spec("confluent_kafka") else ["the `kafka` extra of Headworks is not installed"]
    if spec is None or role == "own":
        return obstacles
    if role == "stores" and (spec.broker is not None or context.broker.engine != "embedded"):
        obstacles.append("clients of the embedded broker's configured address or `broker:` users would lose access")
    for name, topic in spec.topics.items():
        if topic.schema is not None and topic.schema.violation == "refuse":
            obstacles.append(f"Kafka does not enforce the schema of {name} for other Kafka clients")
    for name, unit in spec.units.items():
        if unit.stage and is_reserved(source := without_topic_options(unit.stage.source).removeprefix(f"{SHARED}:")):
            obstacles.append(f"the stage {name} reads `{source}`, which only the embedded broker provides")
    return obstacles
