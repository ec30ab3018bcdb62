"""Decides which notices a destination receives. Pure.

Notices are derived by comparing the open alerts with those already announced, so a crash delays a notice but cannot
lose it. Delivery is at least once: a crash just after sending repeats a message.

Every server raises the cluster-wide alerts. Before sending one, a server merges the receipts of the others and drops
what any of them has delivered. This needs neither the cluster store nor a leader, whose loss is itself an alert.

A server without `alerts.to` inherits the destinations of the others. They send its alerts too, so it names and
coordinates its own alerts like cluster-wide ones.
"""

from collections.abc import Callable, Container, Mapping, Sequence

from msgspec.structs import replace

from headworks.core.alarms.alerts import GROUPED_MAX, raised_text, reminder_text, resolved_text
from headworks.model.alarms.alerts import Alert
from headworks.model.alarms.notifications import Declarations, Notice, Outbox, PeerOutbox, Receipt
from headworks.model.health.conditions import Condition, Kind
from headworks.model.specs import AlertRoute, AlertSettings
from headworks.names import on_node, split_node

BATCH_MAX = 10  # notices in one message; chat formats show no more
QUEUE_MAX = 3000 + 2 * GROUPED_MAX  # per destination: more than two for each possible alert
RECEIPTS_MAX = 2000 + GROUPED_MAX
SKEW_S = 60.0  # between the clocks of servers


def effective_declarations(declarations: Declarations, servers: Container[str]) -> Declarations:
    """The destinations of a removed server stay in force until another server declares or withdraws its own."""
    if current := {node: item for node, item in declarations.items() if node in servers and item.settings.to}:
        return current
    newest = sorted(declarations.items(), key=lambda entry: (entry[1].serial, entry[0]))[-1:]
    return {node: item for node, item in newest if item.settings.to}


def inherited_settings(own: AlertSettings, inherited: Declarations, usable: Container[str]) -> AlertSettings:
    """Add the usable destinations. Delays that are left at their defaults follow the newest declaration."""
    declared = [item.settings for item in sorted(inherited.values(), key=lambda item: item.serial)]
    urls = tuple(dict.fromkeys(url for settings in declared for url in settings.to if url in usable))
    if not urls:
        return own
    delays = {
        name: getattr(declared[-1], name)
        for name in ("after_s", "failed_after_s", "remind_s")
        if getattr(own, name) == getattr(AlertSettings(), name)
    }
    routes = [route for settings in declared for route in settings.routes]
    unfiltered = [url for item in declared for url in item.unfiltered]
    if routes and unfiltered:  # another server may have a route for the same URL
        routes.append(AlertRoute(tuple(unfiltered)))
    return replace(own, to=urls, routes=tuple(routes), **delays)


def as_reported(alert: Alert, node: str) -> Alert:
    """A node's own alert as the other servers raise it from the node's check-in."""
    if alert.problem.shared:
        return alert
    seen = Condition(alert.problem.about, alert.problem.text).reported_by(node)
    problem = replace(alert.problem, about=seen.id, text=seen.text, command=seen.command, run="", shared=True)
    return replace(alert, problem=replace(problem, group=problem.group and on_node(problem.group, node)))


def as_local(alert: Alert, node: str) -> Alert:
    """Restore the ID that `as_reported` has changed."""
    id, owner = split_node(alert.problem.about)
    return replace(alert, problem=replace(alert.problem, about=id)) if owner == node else alert


def enqueue(
    outbox: Outbox,
    alerts: Mapping[str, Alert],
    resolution: Callable[[Alert], str],
    now: float,
    withheld: Container[str] = (),
    *,
    ended_at: Callable[[Alert], float | None] = lambda _: None,
) -> bool:
    """Queue a notice for each change of the open alerts, and return whether the outbox has changed.

    A destination hears nothing of a `withheld` alert, except for the recovery of one that it already knows.

    An acknowledged alert that continues another one stays announced under the former ID, because a pager has an open
    incident for that. It gets its own ID if it needs a message again.
    """
    before, notices = dict(outbox.announced), list[Notice]()
    queued = {notice.id for notice in outbox.queue}
    successors = {item.formerly: item for item in alerts.values() if item.taken_by and item.formerly in before}
    for id, alert in before.items():
        if id in successors:
            outbox.announced[id] = successors[id]
        elif id not in alerts:
            current_id = alert.problem.about
            if reason := f"replaced by {current_id}" if current_id in alerts else resolution(alert):
                del outbox.announced[id]
                ended = alert if current_id in alerts else alert.ended(ended_at(alert))
                known_as = replace(ended, problem=replace(ended.problem, about=id))
                notices.append(Notice("AlertSolved", known_as, resolved_text(ended, reason, now), now))
    for id, alert in alerts.items():
        if id in successors or (alert.taken_by and alert.formerly in successors):
            continue
        known = before.get(id)
        if id in withheld:
            if known is not None:
                outbox.announced[id] = replace(alert, problem=known.problem, told_at=known.told_at)
            continue
        outbox.announced[id] = alert
        if known is None or (known.problem.group and not alert.problem.group):
            notices.append(Notice("AlertRaised", alert, raised_text(alert.problem), now))
        elif alert.told_at != known.told_at and (id not in queued or alert.is_recurrence):
            notices.append(Notice("AlertRepeated", alert, reminder_text(alert, now), now))
    if notices:
        _append(outbox, notices)
    return outbox.announced != before


def _append(outbox: Outbox, notices: Sequence[Notice]) -> None:
    """While a destination is unreachable, keep only the first and latest episode of a flapping alert."""
    kinds = {notice.id: notice.kind for notice in notices if notice.kind != "AlertSolved"}
    episodes: dict[str, list[Notice]] = {id: [] for id in kinds}
    for notice in outbox.queue:
        if notice.id in episodes:
            episodes[notice.id].append(notice)
    _remove(outbox, [notice for id, queued in episodes.items() for notice in _superseded(queued, kinds[id])])
    outbox.queue += notices
    if (excess := len(outbox.queue) - QUEUE_MAX) > 0:  # the members of a flood go first
        _remove(outbox, sorted(outbox.queue, key=lambda notice: not notice.alert.problem.group)[:excess])


def _superseded(queued: list[Notice], kind: str) -> list[Notice]:
    """The queued notices of an alert that a new one of this kind replaces."""
    if kind == "AlertRepeated":
        return [notice for notice in queued[-1:] if notice.kind == kind]
    latest = max((number for number, notice in enumerate(queued) if notice.kind == "AlertRaised"), default=0)
    return queued[latest:] if len(queued) >= 4 and latest >= 2 else []


def _remove(outbox: Outbox, notices: Sequence[Notice]) -> None:
    identities = set(map(id, notices))
    outbox.queue = [notice for notice in outbox.queue if id(notice) not in identities]


def has_shared(outbox: Outbox) -> bool:
    """Whether a queued notice must be coordinated with the other servers."""
    return any(notice.alert.problem.shared for notice in outbox.queue)


def next_batch(
    outbox: Outbox, peers: Sequence[PeerOutbox], remind_s: float, listed: Container[str], deferred: Container[str] = ()
) -> list[Notice]:
    """Drop the notices that another server has delivered, and return those to send now, at most one per alert.

    `listed`: the IDs of the current conditions. An alert stays open for a while after its condition has ended.
    The members of one group form a batch of their own, a digest, which follows the other notices.
    """
    for peer in peers:
        for id, receipt in peer.receipts.items():
            outbox.receipts[id] = max(receipt, outbox.receipts.get(id, receipt))
    _prune_receipts(outbox)
    is_contended = any(peer.is_sending for peer in peers)
    open_elsewhere = {id for peer in peers for id in peer.open} - outbox.announced.keys()
    batch, remaining, seen = list[Notice](), list[Notice](), set[str]()
    for notice in outbox.queue:
        is_shared = notice.alert.problem.shared and bool(peers or outbox.receipts)
        is_first = notice.id not in seen
        if is_first and is_shared and not is_contended and _is_delivered(notice, outbox, peers, remind_s, listed):
            continue
        seen.add(notice.id)
        remaining.append(notice)
        # A recovery waits for the other servers, unless the alert is open here again and a notice is queued behind it.
        is_early = notice.kind == "AlertSolved" and notice.id in open_elsewhere
        awaits_peers = is_shared and (is_contended or is_early)
        if is_first and notice.id not in deferred and not awaits_peers:
            batch.append(notice)
    outbox.queue = remaining
    single = [notice for notice in batch if not notice.alert.problem.group]
    return single[:BATCH_MAX] or [item for item in batch if item.alert.problem.group == batch[0].alert.problem.group]


def doubtful_recoveries(outbox: Outbox, failing: Container[str], *, has_lost_store: bool) -> set[str]:
    """The queued recoveries whose problem has returned. They wait until it ends, or a new alert follows them.

    The topics often fail together with the cluster store, but their outage takes longer to confirm.
    """
    return {
        notice.id
        for notice in outbox.queue
        if notice.kind == "AlertSolved" and notice.id not in outbox.announced
        if notice.id in failing or (has_lost_store and notice.alert.problem.kind == Kind.TOPICS)
    }


def needs_message(batch: Sequence[Notice]) -> bool:
    """The recoveries within a flood are sent only to pagers. For other destinations, they just close receipts."""
    return any(notice.kind != "AlertSolved" or not notice.alert.problem.group for notice in batch)


def _is_delivered(
    notice: Notice, outbox: Outbox, peers: Sequence[PeerOutbox], remind_s: float, listed: Container[str]
) -> bool:
    """Whether the last delivery for the alert, by any server, makes this notice redundant."""
    receipt = outbox.receipts.get(notice.id)
    if receipt is None:
        return False
    if not receipt.is_open:
        return _is_covered_by_recovery(notice, receipt, listed)
    if notice.kind == "AlertSolved":
        return _has_reopened(notice, outbox, peers)
    if receipt.at < notice.alert.resumed_at:
        return False
    if notice.is_recurrence and (occurrence := notice.alert.problem.occurrence):
        return receipt.occurrence >= occurrence.serial
    if notice.kind == "AlertRepeated":
        is_recent = 0 <= notice.at - receipt.at + SKEW_S < remind_s / 2 + SKEW_S
        is_acknowledged = any(notice.id in peer.acknowledged for peer in peers)
        return is_recent or is_acknowledged
    return _is_same_episode(notice, receipt, peers)


def _is_covered_by_recovery(notice: Notice, recovery: Receipt, listed: Container[str]) -> bool:
    if notice.kind == "AlertSolved":
        return True
    has_ended = notice.id not in listed
    if notice.kind == "AlertRepeated":
        return has_ended
    return has_ended and recovery.at >= notice.at


def _has_reopened(notice: Notice, outbox: Outbox, peers: Sequence[PeerOutbox]) -> bool:
    is_open_here = notice.id in outbox.announced
    is_open_elsewhere = any(notice.id in peer.open for peer in peers)
    return is_open_here and is_open_elsewhere


def _is_same_episode(notice: Notice, receipt: Receipt, peers: Sequence[PeerOutbox]) -> bool:
    """An open receipt may be left over from a server that failed before it could report the recovery."""
    is_tracked_by_peer = any(notice.id in peer.open or notice.id in peer.resolving for peer in peers)
    episode_s = notice.at - notice.alert.observed_at
    was_sent_during_episode = abs(receipt.at - notice.at) <= episode_s + SKEW_S
    return is_tracked_by_peer or was_sent_during_episode


def record_delivery(outbox: Outbox, batch: Sequence[Notice], now: float) -> None:
    """Remove delivered notices from the queue."""
    _remove(outbox, batch)
    for notice in batch:
        if notice.alert.problem.shared:
            previous = outbox.receipts.get(notice.id)
            sequence = max(int(now * 1000), previous.sequence + 1 if previous else 0)  # a hybrid logical clock
            serial = occurrence.serial if (occurrence := notice.alert.problem.occurrence) else 0
            outbox.receipts[notice.id] = Receipt(sequence, now, notice.kind != "AlertSolved", serial)
    _prune_receipts(outbox)


def _prune_receipts(outbox: Outbox) -> None:
    if len(outbox.receipts) > RECEIPTS_MAX:
        newest = sorted(outbox.receipts.items(), key=lambda item: (item[1].is_open, item[1].at))
        outbox.receipts = dict(newest[-RECEIPTS_MAX:])


def describe(outbox: Outbox, *, is_sending: bool) -> PeerOutbox:
    """This server's view, for the others."""
    shared = {id: alert for id, alert in outbox.announced.items() if alert.problem.shared}
    resolving = [notice.id for notice in outbox.queue if notice.kind == "AlertSolved" and notice.alert.problem.shared]
    acknowledged = [id for id, alert in shared.items() if alert.taken_by]
    return PeerOutbox(is_sending, outbox.receipts, list(shared), resolving, acknowledged)
