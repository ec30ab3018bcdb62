"""Passes changes of grants on to `authorized_keys` and to the other servers, and reports where that fails.

A server exchanges all records with each other server when it starts and after every change. The requests are direct, so
a revocation also works while the cluster store is down. Edge nodes take no part: their grants are their own.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress

import msgspec

from headworks.errors import Error
from headworks.home import Layout
from headworks.host.authorized_keys import AuthorizedKeys
from headworks.model.access.grants import AccessRecords
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.health.conditions import Condition
from headworks.system.access.registry import GrantRegistry
from headworks.system.cluster.exchange_loop import RETRY_S, ExchangeLoop, Round
from headworks.system.cluster.peers import Question
from headworks.system.context import SystemContext

PATH = "/v1/nodes/access"
KEYS_CHECK_S = 60.0  # other programs also edit authorized_keys
CATCH_UP_S = 5.0
LIST = "hw access ls"


class GrantPropagation:
    """The background work for the grants in `registry`."""

    def __init__(self, context: SystemContext, registry: GrantRegistry) -> None:
        self._context = context
        self.registry = registry
        self.keys = AuthorizedKeys(registry.home)
        self._loop = ExchangeLoop(context.nodes)
        self.wake = self._loop.wake
        self._caught_up = asyncio.Event()
        self._exchange_lock, self._keys_lock = asyncio.Lock(), asyncio.Lock()
        self._confirmed: dict[str, AccessRecords] = {}  # by server: the last offer that it has stored
        registry.on_change.append(self.wake.set)

    async def follow(self) -> None:
        """Run until cancelled."""
        await self._loop.follow(self._turn)

    async def _turn(self) -> Round:
        try:
            self.registry.save(self.registry.state)  # drops expired records
        except Error as error:
            self._context.controller.conditions.set("access", [Condition("access", error.message, command=LIST)])
            return Round(poll_s=RETRY_S)
        unreachable = await self.synchronize()
        conditions = [*self._conditions(unreachable), *await self._key_conditions()]
        self._context.controller.conditions.set("access", conditions)
        if conditions or (unreachable and self.registry.state.grants):
            return Round(poll_s=RETRY_S)  # whatever the error, because access depends on it
        return Round(poll_s=KEYS_CHECK_S if self.registry.accepted("key") else None)

    async def catch_up(self) -> None:
        """After a start, wait briefly for the revocations that this server has missed."""
        if self._context.nodes.identity is not None and not self._caught_up.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(CATCH_UP_S):
                    await self._caught_up.wait()
            self._caught_up.set()

    async def synchronize(self) -> list[Unreachable]:
        """Exchange records with the servers that lack the current ones, and return those that have not confirmed."""
        nodes = self._context.nodes
        if nodes.identity is None or nodes.identity.edge:
            self._caught_up.set()
            return []
        if nodes.members is None or not nodes.members.seen:
            return [Unreachable("the cluster", "cannot list the other servers: the cluster store is unavailable")]
        async with self._exchange_lock:
            offer = self.registry.state.offer()
            due = [node for node in nodes.peers.names if self._confirmed.get(node) != offer]
            request = Question("POST", PATH, msgspec.json.encode(offer))

            async def confirm(node: str, response: AccessRecords) -> None:
                self.merge(response)
                self._confirmed[node] = offer

            errors = await self._loop.send(dict.fromkeys(due, request), AccessRecords, confirm)
        if not errors:
            self._caught_up.set()
        return [Unreachable(node, error.message) for node, error in errors.items()]

    def merge(self, offer: AccessRecords) -> None:
        """Store another server's records."""
        self.registry.save(self.registry.state.merging(offer, self.registry.now()))

    async def update_keys(self) -> list[str]:
        """Write `authorized_keys`, and return the grants whose key is also on another line. Raises OSError."""
        async with self._keys_lock:
            accepted = self.registry.accepted("key")
            if not accepted and not (self.registry.home / Layout.REMOTE_SCRIPT).exists():
                return []  # this platform has never had a key
            bypassing = await asyncio.to_thread(self.keys.update, {key.id: key.key for _, key in accepted})
        return [grant.name for grant, key in accepted if key.id in bypassing]

    async def _key_conditions(self) -> list[Condition]:
        try:
            names = await self.update_keys()
        except OSError as error:
            if not self.registry.accepted("key"):
                return []  # a stale line grants nothing
            return [Condition("access-keys", f"cannot install the SSH keys of grants: {error}", command=LIST)]
        if not names:
            return []
        text = f"the SSH key of {', '.join(names)} bypasses its grant, because {self.keys.path} has another line for it"
        return [Condition("access-keys", text, "Delete that line.", LIST, final=True)]

    def _conditions(self, unreachable: list[Unreachable]) -> Iterator[Condition]:
        state = self.registry.state
        revoked = {id for id, revocation in state.revocations.items() if revocation.is_cluster_wide}
        for node in (server.node for server in unreachable):
            if revoked.difference(self._confirmed.get(node, AccessRecords()).revocations):
                text = f"{node} has not confirmed all revocations, and may still accept revoked credentials"
                yield Condition(f"access-revocations:{node}", text, "Start or reconnect that server.", LIST)
        if state.suspended:
            text = "the restored access grants are suspended, because some may have been revoked after the backup"
            fix = "Remove those with `hw access rm`, then run `hw access resume`."
            yield Condition("access-restored", text, fix, LIST, final=True)
        if self.registry.damaged_file.exists():
            fix = f"Add the missing grants again, then delete {self.registry.damaged_file}."
            yield Condition("access-damaged", "the file of access grants was corrupt", fix, LIST, final=True)
