"""The accounts of edge nodes in the hosted Kafka cluster.

An edge node generates its own password and registers it with any server, so no other node stores it. Every server
keeps the ACLs in step with the grants, and deletes the accounts of removed nodes.

Started by `topics/cluster_topics.py`. Read next: `streams/kafka/accounts.py`.
"""

import asyncio
import time

import msgspec

from headworks.config.secret_files import SecretFiles, random_value
from headworks.config.secrets import read_secret
from headworks.errors import Error, Unavailable
from headworks.host.process_log import log
from headworks.model.cluster.edge_access import EdgeGrant
from headworks.nodes.topic_location import HostedKafka
from headworks.system.cluster.membership import JoinedNode, Nodes
from headworks.system.cluster.peers import Question, decode_response
from headworks.system.cluster.topics.hosted_topics import EDGE_SECRET, admin_connection
from headworks.system.loop.tasks import repeat
lazy from headworks.streams.kafka.accounts import KafkaAccounts

ACCOUNT_PATH = "/v1/nodes/kafka/account"
USER_PREFIX = "edge."
RESPONSE_S = 60.0
RETRY_S = 10.0  # also confirms each change, which a server with an older view may have undone
VERIFY_S = 300.0


class EdgeKafka:
    """Registers the account on an edge node, and maintains all accounts on a server."""

    def __init__(self, home: str, nodes: Nodes) -> None:
        self._home, self._nodes = home, nodes
        self._kafka: HostedKafka | None = None
        self._wake = asyncio.Event()
        self._password = random_value()  # the same in each attempt, because a request may arrive late
        self._registered = ""  # the serial number of the certificate
        self._applied: dict[str, EdgeGrant] | None = None
        self._verify_at = 0.0
        self._failure = ""

    def update(self, kafka: HostedKafka | None) -> None:
        """The members, their grants or the Kafka cluster may have changed."""
        self._kafka = kafka
        if (apps := self._nodes.apps) is not None:
            apps.edges.use_brokers(tuple(f"{kafka.account.service}:{port}" for port in kafka.ports) if kafka else ())
        self._wake.set()

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        await repeat(self._turn, self._wake)

    async def _turn(self) -> float | None:
        if self._kafka is None or (node := self._nodes.joined) is None:
            return None
        if node.members.cut_off_at or not node.apps.edges.is_known:
            return RETRY_S
        try:
            await (self._register(node) if node.identity.edge else self._reconcile(node))
            self._failure = ""
        except Error as error:
            if error.message != self._failure:
                log(f"{error.message}; retrying")
            self._failure = error.message
        return RETRY_S

    async def _register(self, node: JoinedNode) -> None:
        if self._registered == node.identity.serial:
            return
        stored = await asyncio.to_thread(read_secret, self._home, EDGE_SECRET)
        request = Question("POST", ACCOUNT_PATH, msgspec.json.encode({"password": stored or self._password}))
        reason = "no server is available"
        for server in filter(node.members.is_up, self._nodes.peers.names):
            try:
                decode_response(server, await self._nodes.peers.ask(server, request, RESPONSE_S), dict)
            except Error as error:
                reason = error.message
                continue
            if not stored:
                await asyncio.to_thread(SecretFiles(self._home).write, EDGE_SECRET, self._password, None)
            self._registered = node.identity.serial
            return
        raise Unavailable(f"cannot register this node with Kafka: {reason}")

    async def _reconcile(self, node: JoinedNode) -> None:
        users = {USER_PREFIX + name: grant for name, grant in node.apps.edges.all().items()}
        is_changed = users != self._applied
        if is_changed or time.monotonic() >= self._verify_at:
            await asyncio.to_thread(_apply, self._home, users)
            self._applied, self._verify_at = users, time.monotonic() + (RETRY_S if is_changed else VERIFY_S)


def create_account(home: str, edge: str, password: str) -> str:
    """Set the password of an edge node's user, and return its name. Blocks."""
    with _accounts(home) as accounts:
        accounts.set_password(USER_PREFIX + edge, password)
    return USER_PREFIX + edge


def _apply(home: str, users: dict[str, EdgeGrant]) -> None:
    with _accounts(home) as accounts:
        accounts.reconcile(USER_PREFIX, users)


def _accounts(home: str) -> KafkaAccounts:
    if (connection := admin_connection(home)) is None:
        raise Unavailable("cannot manage the Kafka users of edge nodes: this server does not use hosted Kafka yet")
    try:
        return KafkaAccounts(connection)
    except ImportError:
        raise Unavailable("cannot manage the Kafka users of edge nodes: the extra `kafka` is missing") from None
