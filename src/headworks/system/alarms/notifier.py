"""Delivers alerts to the destinations of `alerts.to`, with one worker for each, so that none delays another.

The outboxes are kept in memory and saved to a file when the disk allows it. Servers exclude each other by declaring
that they are about to send, and backing off if another one has declared the same.

A server that has inherited its destinations (`cluster_destinations.py`) lets the declaring server send first: a
firewall, or a receiver on that server's loopback interface, may admit no other.
"""

import asyncio
import random
import socket
import time
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from pathlib import Path

import msgspec

from headworks.config.known_secrets import KnownSecrets
from headworks.config.secret_files import SecretFiles
from headworks.core.alarms import notifications
from headworks.core.alarms.notification_routes import destination_name, escalates, receives_warnings, withheld
from headworks.core.alarms.refused_notices import Refusals
from headworks.errors import Error
from headworks.foundation import files
from headworks.foundation.durations import backoff_s
from headworks.foundation.json_files import read_json
from headworks.home import Layout
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.notifications import Notice, Outbox, PeerOutbox, destination_id
from headworks.model.health.conditions import Condition, Kind
from headworks.model.specs import AlertSettings
from headworks.names import on_node, split_node
from headworks.notifications.delivery import Undelivered
from headworks.notifications.destinations import recipient_name
from headworks.system.alarms.cluster_destinations import ClusterDestinations
from headworks.system.alarms.delivery_attempts import attempt
from headworks.system.cluster.peers import Question, decode_response
from headworks.system.context import SystemContext
from headworks.system.loop.tasks import repeat, start_task
lazy from headworks.system.alarms import sender
lazy from headworks.system.alarms.sender import Sender

FIRST_RETRY_S, LAST_RETRY_S = 1.0, 60.0
CONTENDED_S = 2.0  # the longest random backoff while another server is sending
CONNECT_S = 15.0
STANDBY_S = 15.0  # the head start of the declaring server, which learns of an alert from a check-in
SAVE_RETRY_S = 5.0
FAILURES_TOLERATED = 2
DROPPED_S = 3600.0  # how long a dropped message is reported
DIGEST_S_MAX = 60.0
ID_PREFIX = "notification:"
UNUSABLE = "this server lacks a secret or file of the cluster's destination"
UNUSABLE_HINT = "share the secret with `hw secret set NAME --force`, or copy the file to this server"


@dataclass
class _Destination:
    url: str
    outbox: Outbox
    wake: asyncio.Event = field(default_factory=asyncio.Event)
    is_sending: bool = False  # a cluster-wide alert
    failures: int = 0
    retry_at: float = 0.0
    error: Undelivered | None = None
    batch: list[Notice] = field(default_factory=list)  # of the last attempt
    reached: set[str] = field(default_factory=set)  # the mail recipients that have that batch
    refusals: Refusals = field(default_factory=Refusals)
    parked_until: float = 0.0
    digest_at: float = 0.0  # the earliest time for the next digest
    dropped: str = ""  # describes the last message that was given up
    dropped_until: float = 0.0


class Notifier:
    """The outboxes of this node."""

    def __init__(self, context: SystemContext, secrets: KnownSecrets) -> None:
        self._context, self._secrets, self._home = context, secrets, Path(context.home)
        self.cluster = ClusterDestinations(context)
        self.on_delivered: list[Callable[[str, Sequence[Notice]], None]] = []  # with the name of the destination
        self._destinations: dict[str, _Destination] = {}
        self._workers: dict[str, asyncio.Task[None]] = {}
        self._saved = _load(self._home)
        self._unsaved = asyncio.Event()
        self._is_saving = False
        self._jobs: set[asyncio.Task[None]] = set()
        self._untested: set[str] = set()  # destinations that had failed before a restart, until an attempt succeeds
        self._recorded: AlertSettings | None = None
        self._started_at = time.monotonic()

    @property
    def _settings(self) -> AlertSettings:
        return self.cluster.settings

    @property
    def _standby_node(self) -> str:
        """The name of this server if its destinations are inherited, otherwise empty."""
        identity = self._context.nodes.identity
        return identity.name if identity is not None and self.cluster.inherited else ""

    @property
    def has_destinations(self) -> bool:
        """Whether any destination is configured, or still has to be removed."""
        return bool(self._settings.to or self._destinations)

    @property
    def can_notify(self) -> bool | None:
        """Whether this node has a destination whose last attempt, if any, succeeded. None if it needs none."""
        if not self._settings.to:
            return False if self.cluster.inherited else None
        return any(destination.error is None for destination in self._destinations.values()) or not self._destinations

    @property
    def is_busy(self) -> bool:
        """Whether a notice is still queued, or the outboxes have changes that are not saved yet."""
        has_queued = any(destination.outbox.queue for destination in self._destinations.values())
        return has_queued or self._unsaved.is_set() or self._is_saving

    def update(
        self,
        alerts: Mapping[str, Alert],
        resolution: Callable[[Alert], str],
        doubtful: Iterable[str],
        unavailable: Container[str],
        ended_at: Callable[[Alert], float | None],
    ) -> float | None:
        """Queue the notices for the open alerts. `resolution` and `ended_at` describe one that is no longer open.

        `doubtful` alerts may have ended, and are held back. The alerts of `unavailable` servers escalate from here.
        Returns the delay after which it must be called again, as for an escalation.
        """
        self._configure()
        node = self._standby_node
        delays = [item.dropped_until - time.monotonic() for item in self._destinations.values()]

        held = {name: inf for id in doubtful for name in (id, on_node(id, node))}

        def local_resolution(alert: Alert) -> str:
            return resolution(notifications.as_local(alert, node) if node else alert)

        def local_end(alert: Alert) -> float | None:
            return ended_at(notifications.as_local(alert, node) if node else alert)

        for id, destination in self._destinations.items():
            own_alerts = {
                subject: alert
                for subject, alert in alerts.items()
                if self._is_responsible(id, alert.problem, unavailable)
            }
            if node:
                reported = (notifications.as_reported(alert, node) for alert in own_alerts.values())
                own_alerts = {alert.problem.about: alert for alert in reported}
            waiting = withheld(own_alerts, self._settings, destination.url, time.time()) | held
            delays += waiting.values()
            outbox = destination.outbox
            if notifications.enqueue(outbox, own_alerts, local_resolution, time.time(), waiting, ended_at=local_end):
                self._unsaved.set()
                destination.wake.set()
        return min((delay_s for delay_s in delays if 0 < delay_s < inf), default=None)

    def _configure(self) -> None:
        urls = {destination_id(url): url for url in self._settings.to}
        for id in self._destinations.keys() - urls.keys():
            self._workers.pop(id).cancel()
            del self._destinations[id]
            self._untested.discard(id)
            self._unsaved.set()
        for id in urls.keys() - self._destinations.keys():
            destination = self._destinations[id] = _Destination(urls[id], self._saved.pop(id, Outbox()))
            self._workers[id] = start_task(self._work(id, destination))
            if ID_PREFIX + id in self._context.controller.state.alerts:
                self._untested.add(id)
        if self._recorded != self._settings:
            self._recorded = self._settings
            start_task(
                asyncio.to_thread(self._secrets.record_urls, (*urls.values(), self._settings.heartbeat)), self._jobs
            )
        self._report()

    def _is_responsible(self, destination: str, problem: Problem, unavailable: Container[str]) -> bool:
        """Leave a node's alerts to it if it notifies this destination itself. Only servers send cluster alerts."""
        nodes, node = self._context.nodes, split_node(problem.about)[1]
        if problem.about.startswith(ID_PREFIX + destination):
            return False
        if node in unavailable and escalates(problem, self._settings, self._destinations[destination].url):
            return True
        if problem.is_standby:
            return False
        if nodes.identity is None or nodes.apps is None or not problem.shared:
            return True
        check_in = nodes.apps.check_ins.mirror.values.get(node)
        return not nodes.identity.edge and (check_in is None or destination not in check_in.notifies)

    async def run(self) -> None:
        """Save the outboxes after each change, until cancelled."""
        try:
            while True:
                await self._unsaved.wait()
                self._unsaved.clear()
                self._is_saving = True
                try:
                    await asyncio.to_thread(self._save, self._encoded())
                except OSError:
                    self._unsaved.set()
                    await asyncio.sleep(SAVE_RETRY_S)
                self._is_saving = False
        finally:
            for worker in self._workers.values():
                worker.cancel()

    def _encoded(self) -> bytes:
        return msgspec.json.encode({id: destination.outbox for id, destination in self._destinations.items()})

    def _save(self, content: bytes) -> None:
        files.replace(self._home / Layout.NOTIFICATIONS, content, durable=True)

    async def _work(self, id: str, destination: _Destination) -> None:
        await repeat(lambda: self._deliver(id, destination), destination.wake)

    async def _deliver(self, id: str, destination: _Destination) -> float | None:
        """Send one message, and return the delay before the next one."""
        outbox = destination.outbox
        if not outbox.queue:
            return None
        if (delay_s := destination.retry_at - time.monotonic()) > 0:
            return delay_s
        if notifications.has_shared(outbox) and self._is_connecting():
            return FIRST_RETRY_S
        destination.is_sending = notifications.has_shared(outbox)
        try:
            peers = await self._query_servers(id) if destination.is_sending else []
            listed = {condition.id for condition in self._context.controller.conditions.all()}
            listed |= {on_node(id, self._standby_node) for id in listed}
            listed |= {id for id, alert in outbox.announced.items() if alert.problem.group}
            queued = len(outbox.queue)
            batch = self._next_batch(destination, peers, listed)
            if self.cluster.is_declarer_up and all(0 <= time.time() - notice.at < STANDBY_S for notice in batch):
                batch = []
            if batch:
                await self._send(destination, batch)
        finally:
            destination.is_sending = False
        if len(outbox.queue) != queued:
            self._unsaved.set()
        if self._standby_node and not outbox.queue and not batch:  # another server has delivered the notices
            destination.failures = 0
            self._untested.discard(id)
            self._report()
        return 0.0 if batch or not outbox.queue else random.uniform(CONTENDED_S / 10, CONTENDED_S)

    def _next_batch(self, destination: _Destination, peers: Sequence[PeerOutbox], listed: set[str]) -> list[Notice]:
        """Digests are spaced out, and refused notices wait until no other is due."""
        outbox, now, remind_s = destination.outbox, time.monotonic(), self._settings.remind_s
        deferred = {notice.id for notice in outbox.queue if notice.alert.problem.group and now < destination.digest_at}
        deferred |= self._doubtful_recoveries(outbox)
        parked = destination.refusals.parked
        batch = notifications.next_batch(outbox, peers, remind_s, listed, deferred | parked)
        if parked and not batch and now >= destination.parked_until:
            batch = notifications.next_batch(outbox, peers, remind_s, listed, deferred)
        return destination.refusals.narrow(batch)

    def _doubtful_recoveries(self, outbox: Outbox) -> set[str]:
        """A recovery can become false while it waits for the declaring server."""
        node, members = self._standby_node, self._context.nodes.members
        if not node or members is None:
            return set()
        conditions = (item for item in self._context.controller.conditions.all() if not item.pending)
        failing = {item.id if item.cluster_wide or item.node else on_node(item.id, node) for item in conditions}
        has_lost_store = 0 <= time.time() - members.cut_off_at < STANDBY_S
        return notifications.doubtful_recoveries(outbox, failing, has_lost_store=has_lost_store)

    def _is_connecting(self) -> bool:
        """Whether this process has just started, and does not know yet which servers are up."""
        members = self._context.nodes.members
        if time.monotonic() > self._started_at + CONNECT_S or not (self._home / Layout.NODE_IDENTITY).exists():
            return False
        return members is None or members.connected_s() < FIRST_RETRY_S

    async def _query_servers(self, id: str) -> list[PeerOutbox]:
        """Servers that are unreachable cannot be sending."""
        if self._context.nodes.identity is None:
            return []
        peers, outboxes = self._context.nodes.peers, list[PeerOutbox]()
        responses = await peers.ask_all(dict.fromkeys(peers.names, Question("GET", f"/v1/notifications/{id}")))
        for name, response in responses.items():
            with suppress(Error):
                outboxes += [] if isinstance(response, Error) else [decode_response(name, response, PeerOutbox)]
        return outboxes

    async def _send(self, destination: _Destination, batch: list[Notice]) -> None:
        if destination.reached:  # finish the mail that some recipients already have
            batch = destination.batch
        is_digest = bool(batch[0].alert.problem.group) and await self._takes_digests(destination.url)
        if is_digest and not notifications.needs_message(batch):
            notifications.record_delivery(destination.outbox, batch, time.time())
            return
        destination.batch = batch
        is_brief = destination.refusals.needs_brief(batch)
        origin = self._origin(destination.outbox)
        error = await self._attempt(destination.url, batch, destination.reached, origin, is_brief=is_brief)
        destination.error = error
        if error is None or (destination.reached and not error.again):  # a rejected recipient blocks no other
            notifications.record_delivery(destination.outbox, batch, time.time())
            destination.failures, destination.reached = 0 if error is None else FAILURES_TOLERATED + 1, set()
            destination.refusals.accepted(batch)
            destination.parked_until = 0.0
            sent = [notice for notice in batch if not is_digest or notice.kind != "AlertSolved"]
            for listener in self.on_delivered:
                listener(recipient_in_episode(self._settings, destination.url), sent)
            if is_digest:
                destination.digest_at = time.monotonic() + min(self._settings.after_s, DIGEST_S_MAX)
        else:
            _record_failure(destination, batch, error)
        self._report()

    async def _takes_digests(self, url: str) -> bool:
        def work() -> bool:
            return sender.takes_digests(self._home, url)

        return await asyncio.to_thread(work)

    @property
    def _platform(self) -> str:
        spec, identity = self._context.controller.state.spec, self._context.nodes.identity
        return spec.name if spec else identity.platform if identity else ""

    def _origin(self, outbox: Outbox) -> str:
        """Empty in a cluster, which is identified by its CA: any server may resolve an incident of another."""
        if self._context.nodes.identity is not None:
            return ""
        if not outbox.origin:
            outbox.origin = f"{self._platform}@{socket.gethostname()}:{self._home}"
        return outbox.origin

    async def _attempt(
        self, url: str, batch: list[Notice], reached: set[str], origin: str, *, is_brief: bool = False
    ) -> Undelivered | None:
        """Send a batch, after removing the notices for which the destination has no room."""
        identity = self._context.nodes.identity
        node = identity.name if identity else ""
        platform = self._platform
        console = self.cluster.console_url

        def work() -> None:
            scope = origin or SecretFiles(self._context.home).new_lineage()
            sender = Sender(self._home, platform, self._secrets.redactor(), console, node, scope)
            sender.deliver(url, batch, reached, is_brief=is_brief)

        if (error := await attempt(work)) is None:
            self._untested.discard(destination_id(url))
        return error

    async def test(self) -> list[Undelivered | None]:
        """Send a sample alert to every destination, and return the failures in their order."""
        await self.cluster.refresh()
        now = time.time()
        problem = Problem("test:notifications", "this is a test of the notifications", command="hw status")
        sample = [Notice("AlertRaised", Alert(problem, now, now, now, taken_by="test"), problem.text, now)]
        urls = self._settings.to
        origin = f"test at {now}"  # pages again, even if the incident of the last test is still open
        errors = await asyncio.gather(*(self._attempt(url, sample, set(), origin) for url in urls))
        for url, error in zip(urls, errors, strict=True):
            if (destination := self._destinations.get(destination_id(url))) is None:
                continue
            destination.error = error
            if error is None:
                destination.failures, destination.retry_at = 0, 0.0
                destination.parked_until = destination.dropped_until = 0.0
                destination.wake.set()
        self._report()
        return [*errors, *(Undelivered(UNUSABLE, hint=UNUSABLE_HINT) for _ in self.cluster.unusable)]

    def describe(self, id: str) -> PeerOutbox:
        """This server's view of a destination, for the other servers."""
        if (destination := self._destinations.get(id)) is None:
            return PeerOutbox()
        return notifications.describe(destination.outbox, is_sending=destination.is_sending)

    def _report(self) -> None:
        """If no destination can be reached, only the heartbeat can reveal it."""
        failing = {
            id: destination.error
            for id, destination in self._destinations.items()
            if destination.error is not None and destination.failures > FAILURES_TOLERATED
        }
        blocked = {id for id in failing if self._destinations[id].outbox.queue}
        working = (item.url for id, item in self._destinations.items() if id not in blocked)
        all_failing = bool(blocked) and not any(receives_warnings(self._settings, url) for url in working)
        names = {id: destination_name(self._settings, item.url) for id, item in self._destinations.items()}
        conditions = [
            Condition(
                ID_PREFIX + id,
                f"cannot send alerts to {names[id]}: {error.message}",
                error.hint or "check the URL and the receiver; Headworks retries automatically",
                "hw alert test",
                kind=Kind.NOTIFICATION,
                halts=all_failing,
            )
            for id, error in failing.items()
        ]
        conditions += [
            Condition(
                f"{ID_PREFIX}{id}:refused",
                f"{names[id]} has refused {destination.dropped}",
                "check the receiver's limits and filters; it accepts other messages",
                "hw alert test",
                kind=Kind.NOTIFICATION,
            )
            for id, destination in self._destinations.items()
            if time.monotonic() < destination.dropped_until
        ]
        untested = [Condition(ID_PREFIX + id, "", kind=Kind.NOTIFICATION) for id in self._untested]
        self._context.controller.conditions.set("notifications", conditions)
        self._context.controller.conditions.set("untested notifications", untested, stale=True)


def recipient_in_episode(settings: AlertSettings, url: str) -> str:
    """The name of a destination in an episode. Two webhooks of one service differ by their numbers."""
    if not (name := recipient_name(url)):
        return destination_name(settings, url)
    namesakes = [other for other in settings.to if recipient_name(other) == name]
    if len(namesakes) > 1 and url in namesakes:
        return f"{name} (destination {settings.to.index(url) + 1})"
    return name


def _record_failure(destination: _Destination, batch: list[Notice], error: Undelivered) -> None:
    """An outage delays all notices, and a refusal only those that were refused."""
    now = time.monotonic()
    destination.failures += 1
    destination.retry_at = now + max(error.wait_s, backoff_s(destination.failures, FIRST_RETRY_S, LAST_RETRY_S))
    if not error.is_refusal:
        return
    destination.parked_until = destination.retry_at
    destination.retry_at = now + FIRST_RETRY_S
    if destination.refusals.refused(batch) and not error.again:
        notifications.record_delivery(destination.outbox, batch, time.time())
        destination.refusals.forget(batch)
        destination.dropped = f"the message about {batch[0].id}: {error.message}"
        destination.dropped_until = now + DROPPED_S
        destination.failures, destination.error = 0, None


def _load(home: Path) -> dict[str, Outbox]:
    """Without the file, the open alerts are announced again."""
    return read_json(home / Layout.NOTIFICATIONS, dict[str, Outbox], ignores=OSError) or {}
