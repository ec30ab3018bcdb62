"""Follows the platform's changes on behalf of all open tabs.

All tabs share one connection to the system process, which is open only while there are tabs. The current state of all
units is cached here, so each tab gets its visible rows (`shown_rows.py`) without an API request. CPU and memory usage
change constantly, so they are polled while a tab shows them.

Each tab collects its pending updates when it is ready to send (`tab.py`). See `output_changes.py` for new output, and
`node_changes.py` for other nodes.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import aclosing, suppress
from functools import cached_property
from typing import Any, Protocol

import msgspec
from msgspec.structs import asdict, replace

from headworks.client import Client
from headworks.client.live import follow
from headworks.console.alert_list import POLL_S, AlertList
from headworks.console.node_changes import NodeChanges, NodeState
from headworks.console.output_changes import OutputChanges, OutputFollower
from headworks.console.platform_calls import SharedAnswers
from headworks.console.secret_filter import SecretFilter
from headworks.errors import Error
from headworks.model.supervision.unit_list import ListedUnit, UnitShape, count, full_name, with_texts
from headworks.names import EVERY, on_node

RETRY_DELAY_S = 0.5
LINGER_S = 10.0  # keep following after the last tab closes, in case the page is reloading
USAGE_FIRST_S = 1.0  # let the first page load first
USAGE_INTERVAL_S = 5.0
USAGE_TIME_FRACTION = 0.05  # largest fraction of time spent polling usage
ALERTS_REST_S, ALERTS_TIME_FRACTION = 1.0, 0.2
BATCH_WINDOW_S = 0.1  # shortest window for batching changes into one message
TABS_CPU_FRACTION = 0.25  # the window grows so that all tabs together use at most this fraction of a CPU
NAMES_MAX = 20  # changed units named in one message
OMITTED_FIELDS = frozenset({"version", "exit", "run", "ready", "node", "here"})  # no list shows them
EMPTY_VALUES = (None, "", False, 0, msgspec.UNSET)

_units = msgspec.json.Decoder(list[UnitShape])


class _Usage(msgspec.Struct):
    """The fields of a unit that usage polling decodes."""

    app: str
    name: str
    instance: int | None
    run: str | None
    cpu_percent: float | None = None
    rss_bytes: int | None = None
    node: str = ""
    here: bool = True


class _UsageAnswer(msgspec.Struct):
    units: list[_Usage]


class KnownUnit(ListedUnit):
    """The current state of a unit."""

    @cached_property
    def row(self) -> msgspec.Raw:
        """The JSON row for tabs, encoded once for all of them. Empty fields are omitted."""
        fields = asdict(self.unit).items()
        row = {name: value for name, value in fields if name not in OMITTED_FIELDS and value not in EMPTY_VALUES}
        return msgspec.Raw(msgspec.json.encode({**row, "id": self.name}))


class Follower(OutputFollower, Protocol):
    """A tab (`tab.py`), which buffers changes until it can send them."""

    wake: asyncio.Event

    @property
    def shows_rows(self) -> bool: ...
    def put_units(self, names: set[str]) -> None: ...
    def put_nodes(self) -> None: ...
    def put_event(self, event: msgspec.Raw) -> None: ...


class Changes:
    """The state and updates that all tabs share."""

    def __init__(self, client: Client, secrets: SecretFilter) -> None:
        self._client, self._secrets = client, secrets
        self.units: dict[str, KnownUnit] = {}
        self.is_known = False  # whether the platform has sent the unit list
        self.roster = 0  # incremented when units are added or removed
        self.away = ""  # why the platform is unavailable
        self.output = OutputChanges(client, self.units)
        self.alerts = AlertList(SharedAnswers(client), secrets, self._publish_alerts)
        self._blocked: dict[str, UnitShape] = {}  # the stages that are shown as blocked, as the platform reported them
        self._counts: dict[str, int] | None = None
        self._nodes: list[NodeState] = []  # empty on a single-node platform
        self._node_rows: list[dict[str, Any]] | None = None
        self._cost_s = 0.0
        self.rows_wanted = asyncio.Event()  # a tab has requested rows
        self._tabs: set[Follower] = set()
        self._tasks: list[asyncio.Task[None]] = []
        self._linger_timer: asyncio.TimerHandle | None = None

    def add(self, tab: Follower) -> None:
        """Subscribe a tab."""
        self._tabs.add(tab)
        self.start()

    def remove(self, tab: Follower) -> None:
        """Unsubscribe a tab. Following stops `LINGER_S` after the last one."""
        self._tabs.discard(tab)
        self.output.follow(tab, "")
        self.start()

    def start(self) -> None:
        """Start following the platform, because a tab is open or about to connect."""
        if self._linger_timer is not None:
            self._linger_timer.cancel()
        self._linger_timer = None if self._tabs else asyncio.get_running_loop().call_later(LINGER_S, self._stop)
        if not self._tasks:
            loops = (self._follow, self._poll_nodes, self._poll_usage, self._poll_alerts)
            self._tasks = [asyncio.create_task(loop()) for loop in loops]

    def _stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        self._tasks, self.away, self.is_known = [], "", False
        self._nodes = []
        self.units.clear()

    @property
    def counts(self) -> dict[str, int]:
        """The unit counts by category."""
        if self._counts is None:
            self._counts = count(self.units.values())
        return self._counts

    @property
    def nodes(self) -> list[dict[str, Any]]:
        """All nodes, with their numbers of units and problems; empty on a single-node platform."""
        if self._node_rows is None:
            units = [known.unit for known in self.units.values()] if self._nodes else []
            counts = Counter((unit.node or "", not unit.has_problem) for unit in units)
            self._node_rows = []
            for node in self._nodes:
                healthy, unhealthy = (counts["" if node.here else node.name, ok] for ok in (True, False))
                self._node_rows.append(
                    {**msgspec.to_builtins(node), "units": healthy + unhealthy, "problems": unhealthy}
                )
        return self._node_rows

    def units_on(self, node: str) -> Iterable[KnownUnit]:
        """Return the units on a node, or on all nodes if `node` is empty."""
        if not node:
            return self.units.values()
        is_here = any(item.here and item.name == node for item in self._nodes)
        return [item for item in self.units.values() if (item.unit.node or "") == ("" if is_here else node)]

    @property
    def batch_window_s(self) -> float:
        """The window for batching changes into one message."""
        return max(BATCH_WINDOW_S, self._cost_s * len(self._tabs) / TABS_CPU_FRACTION)

    def record_cost(self, cost_s: float) -> None:
        """Record how long a tab took to compute its updates."""
        self._cost_s = cost_s

    async def _follow(self) -> None:
        while True:
            try:
                async with aclosing(follow(self._client.home, subscribe=["units", "events"])) as messages:
                    is_first = True  # the first message lists all units
                    async for message in messages:
                        await self._secrets.refresh()
                        if message["type"] == "units":
                            units = _units.decode(msgspec.json.encode(message["units"]))
                            self._publish_units(
                                units, self._absent_units(units, is_here=True) if is_first else message["gone"]
                            )
                            is_first, self.is_known = False, True
                            self._set_unavailable("")
                        elif message["type"] == "event":
                            self._publish_event(message["event"])
            except Error as error:
                self._set_unavailable(error.message)
            await asyncio.sleep(RETRY_DELAY_S)

    async def _poll_nodes(self) -> None:
        others = NodeChanges(self._client)
        while True:
            with suppress(Error):  # `_follow` reports the error
                nodes, units, events = await others.poll()
                if nodes or self._nodes:
                    await self._secrets.refresh()
                    has_changed, self._nodes = nodes != self._nodes, nodes
                    self._publish_units(units, self._absent_units(units, is_here=False))
                    for tab in self._tabs if has_changed else ():
                        tab.put_nodes()
                    for event in events:
                        self._publish_event(event)
            await asyncio.sleep(others.rest_s)

    async def _poll_alerts(self) -> None:
        """Keep the badge current while no tab requests the list itself."""
        rest_s = ALERTS_REST_S
        while True:
            await asyncio.sleep(rest_s)
            started_at = time.monotonic()
            with suppress(Error):  # `_follow` reports the error
                await self.alerts.load(POLL_S)
            rest_s = max(ALERTS_REST_S, (time.monotonic() - started_at) / ALERTS_TIME_FRACTION)
            rest_s = min(rest_s, 2 * POLL_S)  # a slow load may have been a stall

    def _publish_alerts(self) -> None:
        reported, self._blocked = self._blocked, {}
        if stages := (reported.keys() | self.alerts.blocked_stages.keys()) & self.units.keys():
            self._publish_units([reported.get(name) or self.units[name].unit for name in stages], [])
        for tab in self._tabs:
            tab.wake.set()

    def _with_condition(self, unit: UnitShape) -> UnitShape:
        """A stage that cannot deliver has a problem, although its process is ready."""
        name = unit.full_name
        if unit.found != "ready" or name not in self.alerts.blocked_stages:
            self._blocked.pop(name, None)
            return unit
        self._blocked[name] = unit
        return replace(unit, found="blocked", ok=False, reason=self.alerts.blocked_stages[name])

    def _absent_units(self, units: list[UnitShape], *, is_here: bool) -> list[str]:
        """Return the cached units that are absent from a complete list of the local units, or of the remote ones."""
        present = {unit.full_name for unit in units}
        return [name for name in self.units if ("@" not in name) == is_here and name not in present]

    def _publish_event(self, event: dict[str, Any]) -> None:
        encoded = msgspec.Raw(self._secrets.body(msgspec.json.encode(event)))
        for tab in self._tabs:
            tab.put_event(encoded)

    def _publish_units(self, reported: list[UnitShape], removed: list[str]) -> None:
        units = [self._with_condition(with_texts(unit, self._secrets.text)) for unit in reported]
        changed = {name for name in removed if self.units.pop(name, None) is not None}
        roster_changed = bool(changed)
        for unit in units:
            name = unit.full_name
            known = self.units.get(name)
            if known is None:
                self.units[name] = KnownUnit(unit)
                changed.add(name)
                roster_changed = True
                continue
            with_old_usage = replace(unit, cpu_percent=known.unit.cpu_percent, rss_bytes=known.unit.rss_bytes)
            if with_old_usage != known.unit:
                changed.add(name)
            new = with_old_usage if unit.run == known.unit.run else unit
            if new != known.unit:
                self.units[name] = KnownUnit(new)
        self._counts = self._node_rows = None
        self.roster += roster_changed
        for tab in self._tabs:
            tab.put_units(changed)

    def _publish_usage(self, usages: list[_Usage]) -> None:
        """Update usage, and wake the tabs only if it has changed."""
        has_changed = False
        for usage in usages:
            name = on_node(full_name(usage.app, usage.name, usage.instance), "" if usage.here else usage.node)
            known = self.units.get(name)
            if known is None or known.unit.run != usage.run:
                continue
            if (known.unit.cpu_percent, known.unit.rss_bytes) != (usage.cpu_percent, usage.rss_bytes):
                self.units[name] = KnownUnit(
                    replace(known.unit, cpu_percent=usage.cpu_percent, rss_bytes=usage.rss_bytes)
                )
                has_changed = True
        for tab in self._tabs if has_changed else ():
            tab.put_units(set())

    def _set_unavailable(self, reason: str) -> None:
        if reason != self.away:
            self.away = reason
            for tab in self._tabs:
                tab.wake.set()

    async def _poll_usage(self) -> None:
        while True:
            while not any(tab.shows_rows for tab in self._tabs):
                self.rows_wanted.clear()
                await self.rows_wanted.wait()
                await asyncio.sleep(USAGE_FIRST_S)
            started_at = time.monotonic()
            try:
                status, body = await asyncio.to_thread(self._client.exchange, "GET", f"/v1/units?node={EVERY}")
                if status == 200 and self.is_known:
                    self._publish_usage(msgspec.json.decode(body, type=_UsageAnswer).units)
            except Error:
                pass  # `_follow` reports the error
            await asyncio.sleep(max(USAGE_INTERVAL_S, (time.monotonic() - started_at) / USAGE_TIME_FRACTION))
