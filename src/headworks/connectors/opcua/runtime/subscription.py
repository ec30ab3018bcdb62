"""Keeps a subscription to OPC UA variables alive.

asyncua's `auto_reconnect` is not enough: if a node appears late after a restart of the server, or is replaced by a
program download, the client is connected but never receives its changes. So every variable is also checked.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from datetime import datetime
from itertools import count

from asyncua import ua
from asyncua.client.client import Client
from asyncua.common.node import Node
from asyncua.common.subscription import Subscription
from asyncua.ua.attribute_ids import AttributeIds
from asyncua.ua.uaerrors import UaStatusCodeError

from headworks.connectors.opcua.runtime.changes import Change, divert_changes
from headworks.connectors.opcua.runtime.session import (
    REQUEST_NODES_MAX,
    Reading,
    connected,
    nodes_of,
    read,
    server_time,
)
from headworks.connectors.opcua.runtime.variables import Variable, subtree_variables
from headworks.errors import Unavailable
from headworks.foundation.durations import backoff_s, duration
from headworks.model.stages import Address

CHECK_S = 5.0
STALE_CHECKS_MAX = 2
BACKOFF_S, BACKOFF_S_MAX = 1.0, 30.0
CHECKED_MAX = 1000  # silent variables that one check reads
BROWSE_S = 600.0  # between searches for new variables in a subtree
QUEUE_SIZE = 1000  # the default of 1 drops all but the last change of each publishing interval
Update = tuple[Variable, Reading, bool]  # and whether that is a change rather than a state


class OpcUaSubscription:
    """Calls `on_updates` with batches of readings, and `on_time` with the server's time at each check.

    `variables` is replaced when a subtree changes.
    """

    def __init__(
        self,
        address: Address,
        variables: list[Variable],
        on_updates: Callable[[list[Update]], None],
        on_time: Callable[[datetime], None] | None = None,
    ) -> None:
        self._address, self._on_updates, self._on_time = address, on_updates, on_time
        self._every_s = duration(address.options.get("every", "1s"))
        if "sample" in address.options and "every" not in address.options:
            self._every_s = min(self._every_s, duration(address.options["sample"]))
        self.variables = variables
        self.problem, self._failures = "", 0  # of the connection
        self._monitored: dict[int, tuple[Variable, Node]] = {}  # by client handle
        self._client_handles = count(1)
        self._check = 0

    @property
    def delay_s(self) -> float:
        """The longest time in which a change is sampled and published."""
        return 2 * self._every_s

    async def run(self) -> None:
        """Subscribe, and reconnect until cancelled."""
        while True:
            try:
                async with connected(self._address) as client:
                    await self._watch(client)
            except Unavailable as error:
                self.problem, self._failures = error.message, self._failures + 1
            self._monitored.clear()
            self._fail((variable, "BadNotConnected") for variable in self.variables)
            await asyncio.sleep(backoff_s(self._failures, BACKOFF_S, BACKOFF_S_MAX))

    def status_change_notification(self, _status: object) -> None:
        """asyncua requires a handler. `_watch` notices a lost subscription."""

    async def _watch(self, client: Client) -> None:
        lost = asyncio.Event()

        async def on_lost(_: Exception) -> None:
            lost.set()

        client.connection_lost_callback = on_lost
        divert_changes(client, self._on_changes, lost.set)
        subscription = await client.create_subscription(self._every_s * 1000, self)
        subscription_id = subscription.subscription_id
        browsed_at, browse_after_s = 0.0, 0.0
        while True:
            if "subtree" in self._address.options and time.monotonic() >= browsed_at + browse_after_s:
                await self._browse(client, subscription)
                browsed_at = time.monotonic()
                browse_after_s = BROWSE_S if browse_after_s else BROWSE_S / 20  # a server may still be starting
            await self._subscribe(client, subscription)
            self.problem, self._failures = "", 0
            if self._on_time is not None and (now := await server_time(client)):
                self._on_time(now)
            with suppress(TimeoutError):
                async with asyncio.timeout(max(CHECK_S, 2 * self._every_s)):
                    await lost.wait()
            if lost.is_set() or subscription.subscription_id != subscription_id:  # asyncua has replaced it
                raise ConnectionError("the connection or the subscription was lost")
            await self._drop_stale(client, subscription)

    async def _browse(self, client: Client, subscription: Subscription) -> None:
        """Follow the subtree. A variable that has left it ends with a bad reading."""
        current = await subtree_variables(client, self._address)
        former = {(variable.name, variable.node_id): variable for variable in self.variables}
        self.variables = [former.pop((variable.name, variable.node_id), variable) for variable in current]
        for client_handle, (variable, _) in list(self._monitored.items()):
            if (variable.name, variable.node_id) in former:
                await self._unsubscribe(subscription, client_handle, "BadNodeIdUnknown")

    async def _subscribe(self, client: Client, subscription: Subscription) -> None:
        """Add the variables that are not monitored."""
        if not (missing := [variable for variable in self.variables if variable.handle is None]):
            return
        nodes = await nodes_of(client, self._address, [variable.node_id for variable in missing])
        taken, added = {node for _, node in self._monitored.values()}, []
        for variable, node in zip(missing, nodes, strict=True):
            if node is None or node in taken:
                self._fail([(variable, "BadNodeIdExists" if node else "BadNodeIdUnknown")])
            else:
                taken.add(node)
                added.append(next(self._client_handles))
                self._monitored[added[-1]] = variable, node
        for start in range(0, len(added), REQUEST_NODES_MAX):
            chunk = added[start : start + REQUEST_NODES_MAX]
            handles = await subscription.create_monitored_items(map(self._item_request, chunk))
            for client_handle, handle in zip(chunk, handles, strict=True):
                if isinstance(handle, ua.StatusCode):
                    self._fail([(self._monitored.pop(client_handle)[0], handle.name)])
                else:
                    self._monitored[client_handle][0].handle = handle

    def _item_request(self, client_handle: int) -> ua.MonitoredItemCreateRequest:
        item = ua.ReadValueId(self._monitored[client_handle][1].nodeid, ua.UInt32(AttributeIds.Value))
        parameters = ua.MonitoringParameters(
            ClientHandle=ua.UInt32(client_handle),
            SamplingInterval=ua.Double(self._every_s * 1000),
            QueueSize=ua.UInt32(1 if "sample" in self._address.options else QUEUE_SIZE),
        )
        parameters.DiscardOldest = True
        return ua.MonitoredItemCreateRequest(item, ua.MonitoringMode.Reporting, parameters)

    async def _drop_stale(self, client: Client, subscription: Subscription) -> None:
        """Silence alone is normal, but not while direct reads return a different value. Suspects are read first."""
        check = self._check
        self._check += 1
        silent = sorted(
            (-variable.stale_checks, variable.verified_in, client_handle)
            for client_handle, (variable, _) in self._monitored.items()
            if variable.verified_in < check
        )
        chosen = [client_handle for _, _, client_handle in silent[:CHECKED_MAX]]
        readings = await read(client, [self._monitored[client_handle][1] for client_handle in chosen])
        for client_handle, current in zip(chosen, readings, strict=True):
            variable, _ = self._monitored[client_handle]
            is_current = not variable.is_initial and variable.latest and current[:2] == variable.latest[:2]
            variable.stale_checks = 0 if is_current else variable.stale_checks + 1
            variable.verified_in = check
            if variable.stale_checks > STALE_CHECKS_MAX:
                await self._unsubscribe(subscription, client_handle, "BadNoCommunication")

    async def _unsubscribe(self, subscription: Subscription, client_handle: int, status: str) -> None:
        variable, _ = self._monitored.pop(client_handle)
        if variable.handle is not None:
            with suppress(UaStatusCodeError):
                await subscription.unsubscribe(variable.handle)
        self._fail([(variable, status)])

    def _on_changes(self, changes: list[Change]) -> None:
        updates = []
        for client_handle, reading in changes:
            if monitored := self._monitored.get(client_handle):
                variable = monitored[0]
                updates.append((variable, reading, not variable.is_initial))
                variable.is_initial = False
                variable.verified_in = self._check
        self._record(updates)

    def _fail(self, statuses: Iterable[tuple[Variable, str]]) -> None:
        updates = [(variable, Reading(None, status), False) for variable, status in statuses]
        for variable, _, _ in updates:
            variable.handle, variable.is_initial = None, True
        self._record(updates)

    def _record(self, updates: list[Update]) -> None:
        """A repeated bad status is dropped."""
        new = []
        for update in updates:
            variable, reading, _ = update
            previous, variable.latest, variable.stale_checks = variable.latest, reading, 0
            if reading.quality != "bad" or previous is None or previous.status != reading.status:
                new.append(update)
        if new:
            self._on_updates(new)
