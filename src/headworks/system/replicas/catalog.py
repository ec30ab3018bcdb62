"""This node's copy of all definitions and account claims, and their exchange with the other servers.

Every exchange returns the member reports of the other node and repairs whichever side is behind. A cluster without
replicated services makes no requests.
"""

import asyncio
import time
from collections.abc import Collection
from typing import Any

import msgspec

from headworks.config.recipes.definitions import read_definitions, read_record, write_record
from headworks.core.cluster.replicas import needed_accounts
from headworks.errors import Conflict, Error, Refused, Unavailable
from headworks.host.process_log import log
from headworks.model.cluster.replication import Claim, Definition, MemberReport, ServiceHealth, Stamp, health_of
from headworks.model.health.conditions import Condition
from headworks.model.keys import PLATFORM_KEY, names_in
from headworks.model.limits import NAME
from headworks.model.offsite import TASK, offsite_settings
from headworks.model.recipes.provisions import Client
from headworks.model.state import State
from headworks.names import app_of
from headworks.system.cluster.exchange_loop import RETRY_S, ExchangeLoop, Round, for_each_node
from headworks.system.cluster.peers import Question
from headworks.system.context import SystemContext
from headworks.system.loop.tasks import start_task
from headworks.system.secrets.distribution import SecretDistribution
lazy from headworks.system.replicas.cluster_backup import BackupTasks, publish_backup
lazy from headworks.system.replicas.member import LocalMember

CLAIMS_FILE = "claims"
POLL_S = 60.0
RESPONSE_S = 130.0  # covers two `synced` checks


class ReplicaExchange(msgspec.Struct, frozen=True):
    """One node's knowledge. In a request, `recheck` names the services whose `synced` check must run first."""

    stamps: dict[str, Stamp]
    claims: dict[str, Claim]
    reports: dict[str, MemberReport]
    recheck: list[str] = []
    schema: str = "hw.replica-exchange/1"


class StepDown(msgspec.Struct, frozen=True):
    """Response of POST /v1/nodes/replicated/{name}/step-down."""

    was_leader: bool
    schema: str = "hw.step-down/1"


class ReplicaCatalog:
    """The replicated services of the cluster, as known to this node."""

    def __init__(self, context: SystemContext, secrets: SecretDistribution) -> None:
        self.context, self.secrets = context, secrets
        self.definitions: dict[str, Definition] = {}
        self.local: dict[str, LocalMember] = {}
        self._loop = ExchangeLoop(context.nodes)
        self.wake = self._loop.wake
        self._claims: dict[str, Claim] = read_record(context.home, CLAIMS_FILE, dict[str, Claim]) or {}
        self._write_lock = asyncio.Lock()
        self.tasks: set[asyncio.Task[None]] = set()
        self._is_loaded = False

    @property
    def node(self) -> str:
        """The name of this node; empty outside a cluster."""
        return self.secrets.node

    @property
    def servers(self) -> list[str]:
        """The other nodes that keep definitions."""
        seen = self.context.nodes.members.seen if self.context.nodes.members else {}
        return sorted(name for name in seen if name != self.node and not seen[name].member.edge)

    def current(self) -> dict[str, Definition]:
        """The definitions, without those that this home has kept from another cluster."""
        self._load()
        authority = self.secrets.files.new_lineage() if self.definitions else ""
        return {name: item for name, item in self.definitions.items() if item.authority == authority}

    def clients(self, definition: Definition) -> list[Client]:
        """All accounts of a service."""
        claimed = (
            client
            for claim in sorted(self._claims.values())
            for client in claim.clients
            if client.service == definition.unit
        )
        return sorted({client.unit: client for client in (*claimed, *definition.accounts)}.values())

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        self.context.controller.on_commit.append(self._on_commit)
        try:
            await self._loop.follow(self._synchronize)
        finally:
            for task in self.tasks:
                task.cancel()

    async def accept(self, definition: Definition) -> None:
        """Store a definition durably. Raises Conflict if this node has a newer one."""
        name = definition.name
        if not NAME.fullmatch(name) or any({"", ".."} & set(path.split("/")) for path in definition.files):
            raise Refused("cannot store the definition: it contains an invalid name")
        async with self._write_lock:
            if (old := self.current().get(name)) is not None and old.stamp > definition.stamp:
                raise Conflict(f"cannot change {name}: it was changed concurrently", hint="run the command again")
            await self._write(f"{name}.json", definition)
            self._use(definition)

    async def survey(self, recheck: Collection[str] = ()) -> dict[str, ServiceHealth]:
        """The state of all services, from the nodes that respond now."""
        return self.health(await self.exchange(recheck)) if self.current() else {}

    def health(self, responses: dict[str, ReplicaExchange]) -> dict[str, ServiceHealth]:
        """Evaluate the result of `exchange`."""
        return {
            name: health_of(definition, [item.reports[name] for item in responses.values() if name in item.reports])
            for name, definition in self.current().items()
            if not definition.is_backup
        }

    async def exchange(self, recheck: Collection[str] = ()) -> dict[str, ReplicaExchange]:
        """Synchronize with all servers. Returns the knowledge of those that responded, including this node."""
        responses, _ = await self._exchange(recheck)
        return responses | {self.node: self.local_state()}

    async def _exchange(self, recheck: Collection[str]) -> tuple[dict[str, ReplicaExchange], dict[str, Error]]:
        await self._claim()
        request = msgspec.structs.replace(self.local_state(), recheck=list(recheck))
        responses = dict[str, ReplicaExchange]()

        async def exchange_with(node: str) -> None:
            response = await self.call(node, "POST", "", request)
            for name, definition in self.current().items():
                if definition.stamp > response.stamps.get(name, (0, "")):
                    response = await self.call(node, "PUT", f"/{name}", definition)
            await self._merge(response.claims)
            responses[node] = response

        _, errors = await asyncio.gather(self._recheck(recheck), for_each_node(self.servers, exchange_with))
        return responses, errors

    async def respond(self, request: ReplicaExchange) -> ReplicaExchange:
        """Handle the exchange of another node."""
        await self._merge(request.claims)
        if any(item.stamp > request.stamps.get(name, (0, "")) for name, item in self.current().items()):
            self.wake.set()
        await self._recheck(request.recheck)
        return self.local_state()

    def local_state(self) -> ReplicaExchange:
        """The stamps, claims and reports of this node."""
        stamps = {name: definition.stamp for name, definition in self.current().items()}
        return ReplicaExchange(stamps, self._claims, {name: self.local[name].report() for name in stamps})

    async def call(self, node: str, method: str, path: str, body: object) -> ReplicaExchange:
        """Send a request to the catalog of another node."""
        request = Question(method, f"/v1/nodes/replicated{path}", msgspec.json.encode(body))
        return await self._loop.call(node, request, ReplicaExchange, RESPONSE_S)

    async def step_down(self, name: str, node: str) -> bool:
        """Move the leader of a service off a node. Returns whether it was there."""
        if node == self.node:
            return name in self.current() and await self.local[name].step_down()
        request = Question("POST", f"/v1/nodes/replicated/{name}/step-down")
        return (await self._loop.call(node, request, StepDown, RESPONSE_S)).was_leader

    def _load(self) -> None:
        if self._is_loaded:
            return
        faults = []
        try:
            for definition in read_definitions(self.context.home, with_backup=True).values():
                self._use(definition)
            self._is_loaded = True
        except Error as error:
            faults.append(Condition("replicated", error.message, error.hint, "hw service ls"))
        self.context.controller.conditions.set("replicated", faults)

    def _use(self, definition: Definition) -> None:
        self.definitions[definition.name] = definition
        if definition.name not in self.local:
            self.local[definition.name] = (BackupTasks if definition.is_backup else LocalMember)(self, definition.name)
            start_task(self.local[definition.name].follow(), self.tasks)
            self.wake.set()
        self.local[definition.name].wake.set()

    def _on_commit(self, state: State, keys: set[str]) -> None:
        is_needed = self.local or (self.node and offsite_settings(state.spec))
        if is_needed and (PLATFORM_KEY in keys or names_in(keys, "releases")):
            self.wake.set()
        for member in self.local.values():
            member.on_commit(state)

    async def _synchronize(self) -> Round:
        if self.node and (TASK in self.current() or offsite_settings(self.context.controller.state.spec)):
            try:
                await publish_backup(self)
            except (Error, OSError) as error:
                log(f"cannot publish the backup settings: {error}")
                return Round(poll_s=RETRY_S)
        if not self.current() or self.context.nodes.members is None:
            return Round()
        for member in self.local.values():
            member.wake.set()
        _, errors = await self._exchange(())
        return Round(errors, POLL_S)

    async def _claim(self) -> None:
        """Update this node's claim, and withdraw what removed nodes have claimed for units that are gone."""
        if (node := self.context.nodes.joined) is None:
            return
        registry = node.apps.registry
        if self.wake.set not in registry.mirror.on_change:
            registry.mirror.on_change.append(self.wake.set)
        needed = {self.node: needed_accounts(self.context.controller.state, registry.apps)}
        if registry.mirror.place is None or node.members.cut_off_at:  # without the store, apps keep their accounts
            claimed = self._claims.get(self.node, Claim()).clients
            needed[self.node].update(client for client in claimed if app_of(client.unit) != "main")
        else:
            for name in self._claims.keys() - node.members.seen.keys() - {self.node}:
                needed[name] = {
                    client for client in self._claims[name].clients if registry.is_shared(app_of(client.unit))
                }
        for name, clients in needed.items():
            if clients != set((old := self._claims.get(name, Claim())).clients):
                await self._merge({name: Claim(max(old.serial + 1, int(time.time() * 1e3)), tuple(sorted(clients)))})

    async def _merge(self, claims: dict[str, Claim]) -> None:
        async with self._write_lock:
            if newer := {node: claim for node, claim in claims.items() if claim > self._claims.get(node, Claim())}:
                await self._write(CLAIMS_FILE, self._claims | newer)
                self._claims = self._claims | newer
                for member in self.local.values():
                    member.wake.set()

    async def _recheck(self, names: Collection[str]) -> None:
        await asyncio.gather(*(self.local[name].check() for name in names if name in self.local))

    async def _write(self, name: str, value: Any) -> None:
        try:
            await asyncio.to_thread(write_record, self.context.home, name, value)
        except OSError as error:
            raise Unavailable(f"cannot store a replicated service: {error}") from None
