"""Keeps a subscription to OPC UA variables alive, in a thread of its own.

asyncua's `auto_reconnect` is not enough: if a node appears late after a restart of the server, or is replaced by a
program download, the client is connected but never receives its changes. So every variable is also checked.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from asyncua import ua
from asyncua.client.client import Client
from asyncua.common.node import Node
from asyncua.common.subscription import DataChangeNotif, Subscription
from asyncua.ua.uaerrors import UaStatusCodeError

from headworks.errors import Unavailable
from headworks.foundation.durations import backoff_s, duration
from headworks.model.stages import Address
from headworks.stage.devices.opcua_session import REQUEST_NODES_MAX, Reading, connected, decode, nodes_of, read

CHECK_S = 5.0
STALE_CHECKS_MAX = 2
BACKOFF_S, BACKOFF_S_MAX = 1.0, 30.0
CLOSE_S = 2.0
QUEUE_SIZE = 1000  # the default of 1 drops all but the last change of each publishing interval


@dataclass
class Variable:
    """`handle` identifies its monitored item."""

    name: str
    node_id: str
    handle: int | None = None
    latest: Reading | None = None
    is_initial: bool = True  # the next notification is the current value, however old
    stale_checks: int = 0


class OpcUaSubscription(threading.Thread):
    """Calls `on_reading` with a variable's name, its reading, and whether that is a change rather than a state."""

    def __init__(
        self, address: Address, fields: Mapping[str, str], on_reading: Callable[[str, Reading, bool], None]
    ) -> None:
        super().__init__(name="opcua", daemon=True)
        self._address, self._on_reading = address, on_reading
        self._every_s = duration(address.options.get("every", "1s"))
        self.variables = [Variable(name, node_id) for name, node_id in fields.items()]
        self.problem, self._failures = "", 0  # of the connection
        self._monitored: dict[Node, Variable] = {}
        self._runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        self._loop = self._runner.get_loop()
        self._task = self._loop.create_task(self._reconnect())

    def run(self) -> None:
        with self._runner, suppress(asyncio.CancelledError):
            self._loop.run_until_complete(self._task)

    def stop(self) -> None:
        """End the session. A second cancellation interrupts the wait for an unresponsive server."""
        for _ in range(3):
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._task.cancel)
            self.join(CLOSE_S)

    def datachange_notification(self, node: Node, _value: object, data: DataChangeNotif) -> None:
        """Called by asyncua."""
        if variable := self._monitored.get(node):
            is_change, variable.is_initial = not variable.is_initial, False
            self._record(variable, decode(data.monitored_item.Value), is_change=is_change)

    async def _reconnect(self) -> None:
        while True:
            try:
                async with connected(self._address) as client:
                    subscription = await client.create_subscription(self._every_s * 1000, self)
                    await self._watch(client, subscription)
            except Unavailable as error:
                self.problem, self._failures = error.message, self._failures + 1
            self._monitored.clear()
            for variable in self.variables:
                self._fail(variable, "BadNotConnected")
            await asyncio.sleep(backoff_s(self._failures, BACKOFF_S, BACKOFF_S_MAX))

    async def _watch(self, client: Client, subscription: Subscription) -> None:
        lost, subscription_id = asyncio.Event(), subscription.subscription_id

        async def on_lost(_: Exception) -> None:
            lost.set()

        client.connection_lost_callback = on_lost
        while True:
            await self._subscribe(client, subscription)
            self.problem, self._failures = "", 0
            with suppress(TimeoutError):
                async with asyncio.timeout(max(CHECK_S, 2 * self._every_s)):
                    await lost.wait()
            if lost.is_set() or subscription.subscription_id != subscription_id:  # asyncua has replaced it
                raise ConnectionError("the connection or the subscription was lost")
            await self._drop_stale(client, subscription)

    async def _subscribe(self, client: Client, subscription: Subscription) -> None:
        """Add the variables that are not monitored."""
        if not (missing := [variable for variable in self.variables if variable.handle is None]):
            return
        added, nodes = [], await nodes_of(client, self._address, [variable.node_id for variable in missing])
        for variable, node in zip(missing, nodes, strict=True):
            if node is None or node in self._monitored:
                self._fail(variable, "BadNodeIdExists" if node else "BadNodeIdUnknown")
            else:
                self._monitored[node] = variable
                added.append(node)
        for start in range(0, len(added), REQUEST_NODES_MAX):
            chunk = added[start : start + REQUEST_NODES_MAX]
            handles = await subscription.subscribe_data_change(
                chunk, queuesize=QUEUE_SIZE, sampling_interval=ua.Double(self._every_s * 1000)
            )
            for node, handle in zip(chunk, handles, strict=True):
                if isinstance(handle, ua.StatusCode):
                    self._fail(self._monitored.pop(node), handle.name)
                else:
                    self._monitored[node].handle = handle

    async def _drop_stale(self, client: Client, subscription: Subscription) -> None:
        """Silence alone is normal, but not while direct reads return a different value."""
        monitored = dict(self._monitored)
        for (node, variable), current in zip(monitored.items(), await read(client, list(monitored)), strict=True):
            is_current = not variable.is_initial and variable.latest and current[:2] == variable.latest[:2]
            variable.stale_checks = 0 if is_current else variable.stale_checks + 1
            if variable.stale_checks > STALE_CHECKS_MAX and variable.handle is not None:
                with suppress(UaStatusCodeError):
                    await subscription.unsubscribe(variable.handle)
                self._fail(self._monitored.pop(node), "BadNoCommunication")

    def _fail(self, variable: Variable, status: str) -> None:
        variable.handle, variable.is_initial = None, True
        self._record(variable, Reading(None, status), is_change=False)

    def _record(self, variable: Variable, reading: Reading, *, is_change: bool) -> None:
        previous, variable.latest, variable.stale_checks = variable.latest, reading, 0
        if reading.quality != "bad" or previous is None or previous.status != reading.status:
            self._on_reading(variable.name, reading, is_change)
