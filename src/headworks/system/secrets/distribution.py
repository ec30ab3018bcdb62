"""Distributes shared secrets over the nodes' mutual TLS connections, never through the cluster store.

The node on which a secret changes sends it to the nodes that need it, and `hw secret` then restarts their units. A node
also pulls: before it prepares a release, and to catch up on missed changes, after which it restarts its own units.

Read next: `model/access/secrets.py`, `system/api/deployment/secrets.py`.
"""

import asyncio
import os
import re
import time
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.config.secret_files import SecretFiles, check_name, check_value
from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.host.process_log import log
from headworks.model.access.secrets import (
    RESTART_PHASES,
    SecretChange,
    SecretCopy,
    SecretVersion,
    next_version,
    successor,
)
from headworks.model.cluster.assignments import BY
from headworks.model.events import Requested
from headworks.model.state import Request, State, Verb
from headworks.names import is_instance, on_node
from headworks.nodes.identity import require_server
from headworks.system.cluster.exchange_loop import ExchangeLoop, Round
from headworks.system.cluster.peers import Question
from headworks.system.context import SystemContext
from headworks.system.secrets.usage import inventory

POLL_S = 300.0  # a safety net: membership changes and other nodes trigger a comparison at once
EDGE_POLL_S, EDGE_RETRY_S = 6 * 3600.0, 60.0  # the link may be metered
RESPONSE_S = 20.0
PHASE_S = 120.0  # a node that catches up waits this long for each phase of its restarts
USERS_SHOWN_MAX = 10
ABSENT = SecretCopy()
Copies = dict[str, SecretCopy]


class SecretQuery(msgspec.Struct, frozen=True):
    """Selects secrets by name; None selects all. `catch_up` asks the node to compare its copies with the others."""

    names: list[str] | None = None
    catch_up: bool = False


class SecretCopies(msgspec.Struct, frozen=True):
    """The state of secrets on one node."""

    copies: dict[str, SecretCopy]
    schema: str = "hw.secret-copies/1"


class SecretTransfer(msgspec.Struct, frozen=True):
    """A shared secret in transit. The value of a removed secret is None."""

    version: SecretVersion
    value: str | None
    force: bool = False
    schema: str = "hw.secret-transfer/1"


class SecretDistribution:
    """The secrets of this node, and their exchange with other nodes."""

    def __init__(self, context: SystemContext) -> None:
        self._home, self._controller, self._nodes = Path(context.home), context.controller, context.nodes
        self.files = SecretFiles(context.home)
        self._loop = ExchangeLoop(context.nodes)
        self.wake = self._loop.wake
        self._write_lock = asyncio.Lock()
        self._requested: set[str] = set()  # for releases, but not available so far
        self._lagging_nodes: set[str] = set()  # nodes that missed a change made here
        self._affected: dict[str, int] = {}  # instances to restart because of a pull

    @property
    def node(self) -> str:
        """The name of this node; empty outside a cluster."""
        return self._nodes.identity.name if self._nodes.identity is not None else ""

    def granted(self, edge: str) -> tuple[str, ...]:
        """The secrets that an edge node may receive."""
        return self._nodes.apps.edges.of(edge).secrets if self._nodes.apps is not None else ()

    def _is_edge(self, node: str) -> bool:
        return self._nodes.members is not None and self._nodes.members.is_edge(node)

    def _for_edges(self) -> set[str]:
        """Every server keeps the secrets of the edge nodes, which may reach only one of them."""
        grants = self._nodes.apps.edges.all().values() if self._nodes.apps is not None else ()
        return {name for grant in grants for name in grant.secrets}

    async def own(self, names: Iterable[str] | None = None) -> Copies:
        """The state of these secrets, or of all, on this node."""
        requested = frozenset(self._requested | self._for_edges())
        copies = await asyncio.to_thread(inventory, self._home, self._controller.state, requested)
        return copies if names is None else {name: copies.get(name, ABSENT) for name in names}

    async def survey(self, names: list[str] | None) -> tuple[dict[str, Copies], dict[str, Error]]:
        """The copies on this node and all servers, and the errors of the nodes that did not respond."""
        peers = self._nodes.peers.names if self.node else []
        responses, errors = await self._fan_out(peers, "", SecretQuery(names), SecretCopies)
        return {self.node: await self.own(names), **{node: item.copies for node, item in responses.items()}}, errors

    async def survey_edges(self, name: str | None) -> tuple[dict[str, Copies], dict[str, Error]]:
        """The copies on the edge nodes that may have a secret, or on all. Their responses never select a version."""
        grants = self._nodes.apps.edges.all() if self._nodes.apps is not None else {}
        edges = [node for node, grant in grants.items() if node != self.node and name in (None, *grant.secrets)]
        responses, errors = await self._fan_out(edges, "", SecretQuery([name] if name else None), SecretCopies)
        return {node: response.copies for node, response in responses.items()}, errors

    async def change(self, name: str, value: str | None, *, local: bool, force: bool, restart: bool) -> SecretChange:
        """Set a secret, or remove it if `value` is None. A refusal changes nothing on any node."""
        check_name(name)
        if not local:
            require_server(self._nodes.identity, f"change the secret {name} without `--local`")
        surveyed, errors = ({self.node: await self.own([name])}, {}) if local else await self.survey([name])
        copies = {node: secrets[name] for node, secrets in surveyed.items()}
        version = next_version(copies.values(), time.time(), await asyncio.to_thread(self.files.new_lineage))
        version = replace(version, removed=value is None, restart=restart)
        if not local:
            surveyed, edge_errors = await self.survey_edges(name)
            copies |= {node: secrets.get(name, ABSENT) for node, secrets in surveyed.items()}
            errors |= edge_errors
        _check_change(name, value, copies)
        if value is None and not local and name in self._for_edges():
            raise Conflict(f"cannot remove the secret {name}: units of edge nodes use it", code="secret_in_use")
        others = [node for node, copy in copies.items() if node != self.node and copy.is_needed]
        if not force and (conflicts := [node for node in others if copies[node].conflicts_with(version)]):
            raise Conflict(
                f"cannot change the secret {name}: it was created or edited separately on {', '.join(conflicts)}",
                hint="use `--force` to change it there too, or `--local` to change only this node; nothing was changed",
            )
        async with self._write_lock:
            await self._write(name, value, None if local else version)
        stored, failed = await self._fan_out(
            others, f"/{name}/store", SecretTransfer(version, value, force), SecretCopies
        )
        errors |= failed
        if errors:
            self._lagging_nodes.update(errors)
            self.wake.set()
        affected = {
            on_node(instance, node) if node else instance: phase
            for node in (self.node, *stored)
            for instance, phase in copies[node].affected.items()
            if is_instance(instance)
        }
        offline = [node for node, error in errors.items() if self._is_edge(node) and isinstance(error, Unavailable)]
        pending = {node: error.message for node, error in errors.items() if node not in offline}
        return SecretChange(
            name, not local, [self.node, *stored] if self.node else [], pending, affected, offline=offline
        )

    async def store(self, name: str, transfer: SecretTransfer) -> dict[str, int]:
        """Accept a version from another node. Returns the affected instances if the value has changed."""
        async with self._write_lock:
            local = (await self.own([name]))[name]
            if local.conflicts_with(transfer.version):
                if not transfer.force:
                    raise Conflict(f"cannot replace the secret {name}: it was created or edited separately")
            elif local.exists and local.version is not None and local.version > transfer.version:
                raise Conflict(f"cannot replace the secret {name}: it has a newer value")
            if transfer.value is not None or local.exists:
                _check_change(name, transfer.value, {self.node: local})
            _, previous = await asyncio.to_thread(self.files.read_shared, name)
            await self._write(name, transfer.value, transfer.version)
        return local.affected if previous != transfer.value else {}

    async def set_local(self, name: str, value: str) -> None:
        """Set a secret on this node only, and restart its users in the background."""
        is_changed = not await asyncio.to_thread(self.files.is_in_effect, name, value)
        affected = (await self.own([name]))[name].affected
        await self.change(name, value, local=True, force=False, restart=False)
        if is_changed:
            self._affected |= affected
            self.wake.set()

    async def request(self, names: list[str]) -> dict[str, Error]:
        """Fetch secrets that this node is about to need. Returns the errors by node."""
        for name in names:
            check_name(name)
        self._requested.update([name for name, copy in (await self.own(names)).items() if not copy.exists])
        return await self._pull(names)

    async def follow(self) -> None:
        """Run until cancelled."""
        await self._loop.follow(self._catch_up)

    async def _catch_up(self) -> Round:
        if (members := self._nodes.members) is None:
            return Round()
        behind, self._lagging_nodes = self._lagging_nodes & members.seen.keys(), set()
        _, errors = await self._fan_out(behind, "", SecretQuery([], catch_up=True), SecretCopies)
        self._lagging_nodes.update(errors)
        local = await self.own()
        if names := [name for name, copy in local.items() if copy.is_needed and (copy.version or not copy.exists)]:
            errors |= await self._pull(names)
        affected, self._affected = self._affected, {}
        for phase, verb in enumerate(RESTART_PHASES):
            if targets := tuple(instance for instance in affected if affected[instance] == phase):
                await self._submit(verb, targets)
        if self._is_edge(self.node):
            return Round(errors, EDGE_POLL_S, EDGE_RETRY_S)
        return Round(errors, POLL_S)

    async def _pull(self, names: list[str]) -> dict[str, Error]:
        surveyed, errors = await self.survey(names)
        for name in names:
            copies = {node: secrets[name] for node, secrets in surveyed.items()}
            if (version := successor(copies[self.node], copies.values())) is None:
                continue
            holder = next(node for node, copy in copies.items() if copy.version == version)
            transfers, failed = await self._fan_out([holder], f"/{name}/read", {}, SecretTransfer)
            try:
                if failed:
                    raise failed[holder]
                if (affected := await self.store(name, transfers[holder])) and version.restart:
                    self._affected |= affected
                    self.wake.set()
            except Error as error:
                log(f"cannot update the secret {name} from {holder}: {error.message}")
                errors[holder] = error
        return errors

    async def _submit(self, verb: Verb, targets: tuple[str, ...]) -> None:
        request = Request(f"r-{os.urandom(5).hex()}", verb, targets, f"{BY} (changed secret)", time.time())

        def is_closed(state: State) -> bool:
            return request.id in state.requests and state.requests[request.id].status != "open"

        self._controller.report(Requested(request))
        with suppress(TimeoutError):
            await self._controller.until(is_closed, PHASE_S)

    async def _write(self, name: str, value: str | None, version: SecretVersion | None) -> None:
        try:
            await asyncio.to_thread(self.files.write, name, value, version)
        except OSError as error:
            raise Unavailable(f"cannot write the secret {name}: {str(error.strerror).lower()}") from None
        self._requested.discard(name)

    async def _fan_out[Response](
        self, nodes: Collection[str], path: str, body: object, shape: type[Response]
    ) -> tuple[dict[str, Response], dict[str, Error]]:
        """Send a request to several nodes in parallel. Returns the responses and the errors."""
        request = Question("POST", f"/v1/nodes/secrets{path}", msgspec.json.encode(body))
        responses = dict[str, Response]()

        async def keep(node: str, response: Response) -> None:
            responses[node] = response

        errors = await self._loop.send(dict.fromkeys(nodes, request), shape, keep, RESPONSE_S)
        return dict(sorted(responses.items())), errors


def _check_change(name: str, value: str | None, copies: Mapping[str, SecretCopy]) -> None:
    if value is not None:
        check_value(name, value)
        if any(copy.is_binding for copy in copies.values()) and not re.fullmatch(r"[\w.~-]+\n?", value, re.ASCII):
            hint = "use only letters, digits, `.`, `_`, `~` and `-`, or add `--generate`"
            raise Refused(f"cannot set the secret {name}: the password of a binding must be URL-safe", hint=hint)
    elif not any(copy.exists for copy in copies.values()):
        raise NotFound(f"cannot remove the secret {name}: it does not exist", hint="see `hw secret ls`")
    elif users := sorted({user for copy in copies.values() for user in copy.used_by}):
        shown = ", ".join(users[:USERS_SHOWN_MAX]) + (" and others" if len(users) > USERS_SHOWN_MAX else "")
        hint = "remove the references first, then apply or deploy the change"
        raise Conflict(f"cannot remove the secret {name}: it is used by {shown}", hint=hint, code="secret_in_use")
