"""Extends the `alerts.to` of one server to those that have none, so that alerts survive its loss.

Every server stores the declarations of all, and exchanges them directly with the others: the cluster store may fail
together with the declaring server. Edge nodes take no part. A cluster without destinations makes no requests.

Read next: `core/alarms/notifications.py`, which selects the declarations that apply, and `notifier.py`.
"""

import asyncio
import os
import time
from collections.abc import Collection, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.config.reading.variables import Reference, parse
from headworks.config.recipes.definitions import read_record, write_record
from headworks.config.secret_files import SecretFiles
from headworks.config.secrets import referenced_secrets
from headworks.core.alarms.notifications import effective_declarations, inherited_settings
from headworks.errors import Error, Unavailable
from headworks.model.alarms.notifications import DESTINATIONS_FILE, Declaration, Declarations, StoredDeclarations
from headworks.model.keys import PLATFORM_KEY
from headworks.model.specs import AlertSettings
from headworks.model.state import State
from headworks.system.cluster.exchange_loop import ExchangeLoop, Round
from headworks.system.cluster.peers import Question
from headworks.system.context import SystemContext
from headworks.system.secrets.distribution import SecretDistribution

POLL_S = 300.0  # a safety net: a change of the configuration or of the members triggers an exchange
INCOMPLETE_S = 60.0  # while a secret or file is missing


class DestinationExchange(msgspec.Struct, frozen=True):
    """The declarations that a server knows. In a request, `share` names the secrets that it could not fetch."""

    declarations: Declarations
    share: list[str] = []
    schema: str = "hw.notifications.destinations/1"


class ClusterDestinations:
    """The declarations of all servers, and the destinations that this server inherits from them."""

    def __init__(self, context: SystemContext) -> None:
        self._context, self._files = context, SecretFiles(context.home)
        self._loop = ExchangeLoop(context.nodes)
        self.wake = self._loop.wake
        self._write_lock = asyncio.Lock()
        self._stored = StoredDeclarations()
        self._usable: frozenset[str] = frozenset()  # the URLs whose secrets and files this server has
        try:
            self._stored = read_record(context.home, DESTINATIONS_FILE, StoredDeclarations) or self._stored
        except OSError:  # the other servers send the declarations again
            return
        self._usable = self._usable_urls()

    @property
    def _node(self) -> str:
        """The name of this server; empty on an edge node and outside a cluster."""
        identity = self._context.nodes.identity
        return "" if identity is None or identity.edge else identity.name

    @property
    def _own(self) -> AlertSettings:
        spec = self._context.controller.state.spec
        return spec.alerts if spec is not None else AlertSettings()

    @property
    def inherited(self) -> Declarations:
        """The declarations that apply to this node. Its own `alerts.to` replaces them."""
        if self._own.to or not self._node:
            return {}
        return effective_declarations(self._stored.declarations, [self._node, *self._context.nodes.peers.names])

    @property
    def settings(self) -> AlertSettings:
        """This node's `alerts:`, completed with the inherited destinations that it can use."""
        return inherited_settings(self._own, self.inherited, self._usable)

    @property
    def _own_console_url(self) -> str:
        spec = self._context.controller.state.spec
        return spec.console.link_url if spec is not None and spec.console is not None else ""

    @property
    def console_url(self) -> str:
        """The address for links: that of this node's console, or else that of another server."""
        declared = (item.console_url for item in self._stored.declarations.values())
        return next(filter(None, (self._own_console_url, *declared)), "")

    @property
    def unusable(self) -> set[str]:
        """The inherited URLs for which this server lacks a secret or a file."""
        return self._urls(self.inherited) - self._usable

    @property
    def is_declarer_up(self) -> bool:
        """Whether another server that has declared the inherited destinations appears to be running."""
        members = self._context.nodes.members
        if members is None or members.cut_off_at:
            return False
        return any(members.is_up(node) for node in self.inherited if node != self._node)

    async def follow(self, secrets: SecretDistribution) -> None:
        """Run until cancelled."""
        await self._context.controller.first_turn_done.wait()
        self._context.controller.on_commit.append(self._on_commit)
        await self._loop.follow(lambda: self._synchronize(secrets))

    async def respond(self, request: DestinationExchange) -> DestinationExchange:
        """Handle the exchange of another server. A local secret is shared only once a server needs it."""
        await self._merge(request.declarations)
        for name in referenced_secrets(self._own.to).intersection(request.share):
            await asyncio.to_thread(self._files.share, name)
        return DestinationExchange(self._stored.declarations)

    def _on_commit(self, state: State, keys: set[str]) -> None:
        if PLATFORM_KEY in keys:
            self.wake.set()

    async def _synchronize(self, secrets: SecretDistribution) -> Round:
        if not self._node or self._context.nodes.members is None:
            return Round()
        await self._merge({})
        await self._publish()
        if not self._stored.declarations:
            return Round()
        await self.refresh()
        errors = await self._exchange(self._context.nodes.peers.names)
        await self._fetch_secrets(secrets)
        await self.refresh()
        return Round(errors, INCOMPLETE_S if self.unusable else POLL_S)

    async def _publish(self) -> None:
        """Declare this server's destinations, or withdraw them. A new machine with a former name withdraws nothing."""
        own, known = self._own, self._stored.declarations
        declared = replace(own, heartbeat="") if own.to else AlertSettings()
        url = self._own_console_url
        is_current = (
            self._node in known and known[self._node].settings == declared and known[self._node].console_url == url
        )
        if own.to and is_current and self._stored.has_declared:
            return
        if own.to or self._stored.has_declared:
            serial = max([int(time.time() * 1e3), *(item.serial + 1 for item in known.values())])
            await self._merge({self._node: Declaration(serial, declared, url)}, has_declared=bool(own.to))

    async def _exchange(self, nodes: Collection[str], share: Sequence[str] = ()) -> dict[str, Error]:
        body = msgspec.json.encode(DestinationExchange(self._stored.declarations, list(share)))
        requests = dict.fromkeys(nodes, Question("POST", "/v1/nodes/notifications", body))
        return await self._loop.send(requests, DestinationExchange, lambda _, reply: self._merge(reply.declarations))

    async def _fetch_secrets(self, secrets: SecretDistribution) -> None:
        for node, declaration in sorted(self.inherited.items()):
            names = referenced_secrets(declaration.settings.to)
            if missing := self._missing(names):
                await secrets.request(missing)
            if (missing := self._missing(names)) and node in self._context.nodes.peers.names:
                await self._exchange([node], missing)
                await secrets.request(missing)

    def _missing(self, names: Collection[str]) -> list[str]:
        return sorted(name for name in names if not self._files.copy(name).exists)

    async def _merge(self, declarations: Declarations, *, has_declared: bool | None = None) -> None:
        """Keep the newer declaration of each server, and forget those of a former cluster."""
        if not declarations and not self._stored.declarations:
            return
        async with self._write_lock:
            authority = await asyncio.to_thread(self._files.new_lineage)
            old = self._stored if self._stored.authority == authority else StoredDeclarations(authority)
            serials = {node: item.serial for node, item in old.declarations.items()}
            newer = {node: item for node, item in declarations.items() if item.serial > serials.get(node, 0)}
            new = replace(old, declarations=old.declarations | newer)
            if has_declared is not None:
                new = replace(new, has_declared=has_declared)
            if new == self._stored:
                return
            try:
                await asyncio.to_thread(write_record, self._context.home, DESTINATIONS_FILE, new)
            except OSError as error:
                raise Unavailable(f"cannot store the cluster's alert destinations: {error}") from None
            self._stored = new
        self.wake.set()

    async def refresh(self) -> None:
        """Check again which destinations this server has the secrets and files for."""
        self._usable = await asyncio.to_thread(self._usable_urls)
        self._context.controller.conditions.notify()  # makes the notifier read `settings`

    @staticmethod
    def _urls(declarations: Declarations) -> set[str]:
        return {url for declaration in declarations.values() for url in declaration.settings.to}

    def _usable_urls(self) -> frozenset[str]:
        return frozenset(url for url in self._urls(self._stored.declarations) if all(map(self._has, parse(url))))

    def _has(self, part: str | Reference) -> bool:
        """A local secret of the same name may be unrelated, so it does not count."""
        if not isinstance(part, Reference):
            return True
        if part.kind == "secret":
            return self._files.read_shared(part.name)[1] is not None
        return os.access(Path(part.name), os.R_OK)
