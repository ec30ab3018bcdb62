"""The monitored items of a session, spread over as many subscriptions as the server requires.

Read next: `publishing.py`, which receives their changes.
"""

import math
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

from asyncua import ua
from asyncua.common.node import Node
from asyncua.ua.attribute_ids import AttributeIds
from asyncua.ua.ua_binary import struct_from_binary
from asyncua.ua.uaerrors import UaStatusCodeError

from headworks.connectors.opcua.runtime.limits import OPERATIONS_MAX, status_of
from headworks.connectors.opcua.runtime.revisions import (
    Revisions,
    Timing,
    count_revision,
    describe,
    interval_revision,
    requested_timing,
    revised_s,
)
from headworks.connectors.opcua.runtime.session import SESSION_S, OpcUaSession, concerns_session
from headworks.connectors.opcua.runtime.variables import Variable

KEEP_ALIVE_S = 5.0
KEEP_ALIVE_COUNT_MIN = 2  # some servers would revise a lower one
LIFETIME_S = 2 * SESSION_S  # an abandoned subscription outlives its session, and counts against the server's limits
MESSAGE_CHANGES_MAX = 10_000
_FULL = "BadTooManyMonitoredItems"  # either the subscription or the whole server
Rejection = tuple[Variable, str]  # with the name of a status


@dataclass
class _Subscription:
    id: int
    publishing_s: float
    revisions: list[str]
    size: int = 0
    is_full: bool = False


@dataclass(slots=True)
class Item:
    """`id` and `timing` are provisional until the server has created the item."""

    variable: Variable
    node: Node
    subscription: _Subscription
    timing: Timing
    id: int = 0


class MonitoredItems:
    """Calls `on_subscription` with the id and the keep-alive interval of each new subscription."""

    def __init__(self, session: OpcUaSession, on_subscription: Callable[[int, float], None] | None = None) -> None:
        self._session = session
        self._on_subscription = on_subscription
        self._requested = requested_timing(session.address.options)
        self._subscriptions: list[_Subscription] = []
        self._handles = count(1)
        self._is_in_doubt = False  # the server may have items or subscriptions that are unknown here
        self.by_handle: dict[int, Item] = {}
        self.names_by_timing: dict[Timing, dict[int, str]] = {}  # and then by handle

    @property
    def buffered_s(self) -> float:
        """The longest interruption after which the subscriptions can continue."""
        if self._is_in_doubt:
            return 0.0
        return min((timing.buffered_s for timing in self.names_by_timing), default=0.0)

    def revisions(self) -> Revisions:
        """All differences between the requested and the granted parameters."""
        others = sorted({phrase for subscription in self._subscriptions for phrase in subscription.revisions})
        others += interval_revision("session timeout", self._session.timeout_s, SESSION_S)
        limits = self._session.limits
        for limit, unit in ((limits.read, "nodes per read"), (limits.monitor, "monitored items per call")):
            if limit.size < min(OPERATIONS_MAX, len(self.by_handle)):
                others.append(f"{limit.size} {unit}")
        sizes = [subscription.size for subscription in self._subscriptions if subscription.size]
        if len(sizes) > 1:
            others.append(f"{max(sizes):,} items per subscription, so the stage uses {len(sizes)} subscriptions")
        names = {timing: list(by_handle.values()) for timing, by_handle in self.names_by_timing.items()}
        return describe(self._session.address.options, names, others)

    async def add(self, variables: Sequence[Variable]) -> list[Rejection]:
        """Monitor variables, and return those that cannot be monitored."""
        nodes = await self._session.nodes_of([variable.node_id for variable in variables])
        taken = {item.node for item in self.by_handle.values()}
        waiting, rejections = deque[tuple[Variable, Node]](), list[Rejection]()
        for variable, node in zip(variables, nodes, strict=True):
            if node is None or node in taken:
                rejections.append((variable, "BadNodeIdExists" if node else "BadNodeIdUnknown"))
            else:
                taken.add(node)
                waiting.append((variable, node))
        self._is_in_doubt = True
        rejections += await self._place(waiting)
        self._is_in_doubt = False
        return rejections

    async def remove(self, handle: int) -> None:
        """Stop monitoring an item. If the server refuses, its further changes have an unknown handle."""
        item = self.by_handle[handle]
        parameters = ua.DeleteMonitoredItemsParameters(item.subscription.id, [item.id])
        self._is_in_doubt = True
        with suppress(UaStatusCodeError):
            await self._session.client.uaclient.delete_monitored_items(parameters)
        self._is_in_doubt = False
        del self.by_handle[handle]
        del self.names_by_timing[item.timing][handle]
        if not self.names_by_timing[item.timing]:
            del self.names_by_timing[item.timing]
        item.subscription.size -= 1
        item.subscription.is_full = False

    async def _place(self, waiting: deque[tuple[Variable, Node]]) -> list[Rejection]:
        """The newest subscription is always tried, because another client may have released items."""
        rejections, status = list[Rejection](), _FULL
        for subscription in self._subscriptions:
            if not subscription.is_full or subscription is self._subscriptions[-1]:
                rejections += await self._fill(subscription, waiting)
        while waiting and all(subscription.size for subscription in self._subscriptions):  # else the server is full
            try:
                subscription = await self._create_subscription()
            except UaStatusCodeError as error:
                if concerns_session(error) or not self._subscriptions:
                    raise
                status = status_of(error).name
                break
            rejections += await self._fill(subscription, waiting)
        return rejections + [(variable, status) for variable, _ in waiting]

    async def _fill(self, subscription: _Subscription, waiting: deque[tuple[Variable, Node]]) -> list[Rejection]:
        """Take variables from `waiting` until the subscription is full."""
        limits, rejections = self._session.limits, list[Rejection]()
        subscription.is_full = False
        while size := min(len(waiting), limits.monitor.size, limits.subscription_items - subscription.size):
            items = [Item(*waiting.popleft(), subscription, self._requested) for _ in range(size)]
            failures = await self._create_items(subscription, items)
            rejections += [(item.variable, status) for item, status in failures if status != _FULL]
            if surplus := [(item.variable, item.node) for item, status in failures if status == _FULL]:
                waiting.extendleft(reversed(surplus))
                subscription.is_full = True
                break
        return rejections

    async def _create_items(self, subscription: _Subscription, items: list[Item]) -> list[tuple[Item, str]]:
        """Return the failures. Items are registered first, because their values can arrive before the response."""

        async def create(handles: list[int]) -> list[ua.MonitoredItemCreateResult]:
            requests = [self._item_request(handle) for handle in handles]
            parameters = ua.CreateMonitoredItemsParameters(subscription.id, ua.TimestampsToReturn.Both, requests)
            return await self._session.client.uaclient.create_monitored_items(parameters)

        added = {next(self._handles): item for item in items}
        self.by_handle.update(added)
        results = await self._session.limits.monitor.send(list(added), create)
        failures = []
        for (handle, item), result in zip(added.items(), results, strict=True):
            if isinstance(result, ua.StatusCode):
                failures.append((self.by_handle.pop(handle), result.name))
            elif not result.StatusCode.is_good():
                failures.append((self.by_handle.pop(handle), result.StatusCode.name))
            else:
                sampling_s = revised_s(result.RevisedSamplingInterval, self._requested.sampling_s)
                item.timing = Timing(sampling_s, subscription.publishing_s, max(1, result.RevisedQueueSize))
                item.id = result.MonitoredItemId
                item.variable.is_monitored = True
                subscription.size += 1
                self.names_by_timing.setdefault(item.timing, {})[handle] = item.variable.name
        return failures

    def _item_request(self, handle: int) -> ua.MonitoredItemCreateRequest:
        value = ua.ReadValueId(self.by_handle[handle].node.nodeid, AttributeIds.Value)
        parameters = ua.MonitoringParameters(
            ClientHandle=handle,
            SamplingInterval=self._requested.sampling_s * 1000,
            QueueSize=self._requested.queue_size,
        )
        parameters.DiscardOldest = True
        return ua.MonitoredItemCreateRequest(value, ua.MonitoringMode.Reporting, parameters)

    async def _create_subscription(self) -> _Subscription:
        """The request bypasses asyncua, which would start its own publish loop."""
        every_s = self._requested.publishing_s
        keep_alive_count = max(KEEP_ALIVE_COUNT_MIN, math.ceil(KEEP_ALIVE_S / every_s))
        lifetime_count = max(3 * keep_alive_count, math.ceil(LIFETIME_S / every_s))
        request = ua.CreateSubscriptionRequest()
        request.Parameters.RequestedPublishingInterval = every_s * 1000
        request.Parameters.RequestedMaxKeepAliveCount = keep_alive_count
        request.Parameters.RequestedLifetimeCount = lifetime_count
        request.Parameters.MaxNotificationsPerPublish = MESSAGE_CHANGES_MAX
        request.Parameters.PublishingEnabled = True
        granted = struct_from_binary(ua.CreateSubscriptionResult, await self._session.send(request))
        publishing_s = revised_s(granted.RevisedPublishingInterval, every_s)
        revisions = count_revision("keep-alive count", granted.RevisedMaxKeepAliveCount, keep_alive_count)
        revisions += count_revision("lifetime count", granted.RevisedLifetimeCount, lifetime_count)
        self._subscriptions.append(_Subscription(granted.SubscriptionId, publishing_s, revisions))
        if self._on_subscription is not None:
            self._on_subscription(granted.SubscriptionId, publishing_s * max(1, granted.RevisedMaxKeepAliveCount))
        return self._subscriptions[-1]
