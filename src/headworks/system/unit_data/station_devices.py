"""Keeps the devices of edge nodes listed while those are unreachable, with the last readings that they delivered.

The link may be metered, so a server lists a node's devices only when the digest in its check-in has changed. The
readings come from the shared topic. Read next: `signals/last_seen.py`.
"""

import asyncio
import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from math import inf
from pathlib import Path

import msgspec

from headworks.config.known_secrets import KnownSecrets
from headworks.errors import Error
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.signals.device_readings import LatestRecord
from headworks.signals.last_seen import with_record
from headworks.signals.search import Device, DeviceFilter
from headworks.system.cluster.exchange_loop import ExchangeLoop, Round, is_rejection
from headworks.system.cluster.peers import Question
from headworks.system.context import SystemContext
from headworks.system.loop.tasks import start_task
lazy from headworks.records.doubtful_readings import without_missing
lazy from headworks.streams.client.connect import connect
lazy from headworks.streams.client.interface import END
lazy from headworks.streams.client.last_records import last_records

LISTING = Question("GET", "/v1/devices?limit=5000&redacted=1")
LISTING_S = 120.0  # the timeout, on a slow link
RELIST_S_MIN = 600.0  # between the listings of a node whose keys keep changing
SETTLING_S = 120.0  # after its first listing, in which a node may be listed again at once
RETRY_S = 30.0
SEARCH_WAIT_S = 3.0  # of a request; the search continues in the background
SEARCHED_S = 30.0  # for which a result is valid while the node may be delivering
DELIVERY_S = 360.0  # after its last check-in, in which a node may have delivered


class Listing(msgspec.Struct, frozen=True):
    """The stored devices of a node. Without `digest`, it is the part of `hw.devices/1` that is needed."""

    devices: list[Device]
    digest: str = ""


class StationDevices:
    """Does nothing on an edge node."""

    def __init__(self, context: SystemContext, secrets: KnownSecrets) -> None:
        self._context, self._secrets, self._last_seen = context, secrets, context.unit_data.last_seen
        self._directory = Path(context.home) / Layout.STATION_DEVICES
        self._loop = ExchangeLoop(context.nodes)
        self._digests = dict[str, str]()
        self._listed_at = dict[str, tuple[float, float]]()  # the first and the latest time, on the monotonic clock
        self._searches = dict[str, tuple[asyncio.Task[None], float, float | None]]()  # with its time and last contact
        self._searching = asyncio.Lock()

    async def follow(self) -> None:
        """Run until cancelled."""
        await self._context.controller.first_turn_done.wait()
        retired = {item.key for item in self._context.controller.state.alert_controls.retirements.values()}
        for node, listing in (await asyncio.to_thread(self._load)).items():
            self._digests[node] = listing.digest
            self._last_seen.record(node, [device for device in listing.devices if device.key not in retired], None)
        self._context.controller.conditions.on_change.append(self._loop.wake.set)  # which includes each check-in
        await self._loop.follow(self._turn)

    def _load(self) -> dict[str, Listing]:
        listings = {}
        for path in self._directory.glob("*.json"):
            with suppress(OSError, msgspec.DecodeError):  # it is listed again
                listings[path.stem] = msgspec.json.decode(path.read_bytes(), type=Listing)
        return listings

    async def _turn(self) -> Round:
        nodes = self._context.nodes
        if nodes.apps is None or nodes.members is None or nodes.members.cut_off_at:
            return Round()
        for node in self._digests.keys() - nodes.members.seen.keys():
            del self._digests[node]
            await self._save(node, None)
        changed = {
            node: check_in.devices_digest
            for node, check_in in nodes.apps.check_ins.mirror.values.items()
            if check_in.devices_digest != self._digests.get(node, "") and nodes.members.is_up(node)
        }
        due = dict.fromkeys(filter(self._may_list, changed), LISTING)

        async def receive(node: str, listing: Listing) -> None:
            now = time.monotonic()
            self._digests[node] = changed[node]
            self._listed_at[node] = self._listed_at.get(node, (now, now))[0], now
            self._last_seen.record(node, listing.devices, DeviceFilter())
            await self._save(node, Listing(self._last_seen.of(node), changed[node]))

        errors = await self._loop.send(due, Listing, receive, LISTING_S)
        self._digests |= {node: changed[node] for node, error in errors.items() if is_rejection(error)}
        return Round(errors, RETRY_S if len(due) < len(changed) else None, RETRY_S)

    def _may_list(self, node: str) -> bool:
        first_at, latest_at = self._listed_at.get(node, (inf, -inf))
        return not first_at + SETTLING_S < time.monotonic() < latest_at + RELIST_S_MIN

    async def _save(self, node: str, listing: Listing | None) -> None:
        def write() -> None:
            path = self._directory / f"{node}.json"
            if listing is None:
                path.unlink(missing_ok=True)
            else:
                self._directory.mkdir(mode=0o700, exist_ok=True)
                files.replace(path, msgspec.json.encode(listing), durable=False)

        with suppress(OSError):  # the copy in memory remains
            await asyncio.to_thread(write)

    async def update_readings(self, unreachable: Collection[str]) -> None:
        """Give the devices of these nodes their last delivered readings, unless that takes too long."""
        nodes, now = self._context.nodes, time.monotonic()
        if nodes.apps is None or nodes.members is None:
            return
        self._searches = {node: search for node, search in self._searches.items() if node in unreachable}
        for node in filter(nodes.members.is_edge, unreachable):
            contact_at = None if nodes.members.is_up(node) else nodes.apps.check_ins.last_contact_at(node)
            task, searched_at, searched_for = self._searches.get(node, (None, -inf, None))
            is_current = searched_for == contact_at and (contact_at is not None or now < searched_at + SEARCHED_S)
            if task is None or (task.done() and not is_current):
                self._searches[node] = start_task(self._search(node, contact_at)), now, contact_at
        if pending := [task for task, _, _ in self._searches.values() if not task.done()]:
            await asyncio.wait(pending, timeout=SEARCH_WAIT_S)

    async def _search(self, node: str, contact_at: float | None) -> None:
        async with self._searching:
            try:
                records = await asyncio.to_thread(self._last_records, node, self._last_seen.of(node), contact_at)
            except Error:
                self._searches.pop(node, None)
                return
        known = ((device, records.get((device.shared_topic, device.key))) for device in self._last_seen.of(node))
        self._last_seen.record(node, [with_record(device, record) for device, record in known if record], None)

    def _last_records(
        self, node: str, devices: Iterable[Device], contact_at: float | None
    ) -> dict[tuple[str, str], LatestRecord]:
        keys = dict[str, set[bytes]]()
        for device in devices:
            keys.setdefault(device.shared_topic, set()).add(device.key.encode())
        before_ms = END if contact_at is None else int((contact_at + DELIVERY_S) * 1000)
        redactor, latest = self._secrets.redactor(), {}
        with connect(self._context.broker.place(), 0.0) as cluster:
            for topic in keys.keys() & cluster.topics().keys():
                for key, record in last_records(cluster, topic, node, keys[topic], before_ms).items():
                    value = redactor.known_bytes(without_missing(record).value or b"{}")
                    latest[topic, key.decode()] = LatestRecord(key.decode(), 0, value, record.timestamp_ms, 0)
        return latest
