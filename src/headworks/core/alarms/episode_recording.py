"""Records episodes from the violations that rules report, the open alerts, and the delivered notices. Pure.

It compares the log with the current alerts instead of following events. So the order in which a violation and its
alert arrive does not matter, and a restart repeats nothing.
"""

from collections import deque
from collections.abc import Container, Iterable, Mapping
from hashlib import blake2b
from itertools import takewhile
from typing import Any, NamedTuple

from msgspec.structs import replace

from headworks.core.alarms.episode_log import EpisodeLog
from headworks.core.alarms.notifications import SKEW_S, as_local
from headworks.model.alarms.alerts import Alert
from headworks.model.alarms.controls import SilenceIndex
from headworks.model.alarms.episodes import (
    NOTIFIED_MAX,
    SILENCED,
    UNKNOWN,
    UNSILENCED,
    Episode,
    EpisodeAction,
    Notified,
)
from headworks.model.alarms.notifications import Notice
from headworks.model.alarms.rules import OTHERS, RuleSpec, Violation, alarm_id, rule_unit
from headworks.model.health.conditions import Kind
from headworks.names import split_node

UNMATCHED_MAX = 5000  # deliveries whose episode has not arrived from its node yet
RESOLVED = "resolved"
_MEASURED = ("resolved_at", "outcome", "headline", "record_key", "field", "reading", "limit", "peak", "peak_at")


class RuleSource(NamedTuple):
    """The rule that reports a violation. `scope` is the name of an edge node, whose topics are its own."""

    rule: RuleSpec
    topic: str
    scope: str = ""


def episode_id(*parts: object) -> str:
    """A short ID for links."""
    return blake2b(ascii(parts).encode(), digest_size=6).hexdigest()


def has_episodes(about: str) -> bool:
    """The alert of a flood only stands for others, and another node records its alerts itself."""
    return not (about.endswith(f":{OTHERS}") or split_node(about)[1])


class EpisodeRecording:
    """Keeps the episodes of this node current. `node` is its name."""

    def __init__(self, log: EpisodeLog) -> None:
        self.log = log
        self.node = ""
        self.is_edge = False
        self._observed = dict[str, Alert]()
        self._reported = set[str]()  # the alerts that have had new violations since
        self._ended_at = dict[str, float]()  # of the problems of recovering alerts
        self._unmatched = deque[tuple[Alert, Notified]](maxlen=UNMATCHED_MAX)

    @property
    def has_news(self) -> bool:
        """Whether violations wait for `observe`."""
        return bool(self._reported)

    def record_violation(self, source: RuleSource, violation: Violation, labels: dict[str, str], now: float) -> None:
        """Repeating a report changes nothing. A rule that has moved to this node continues its open episodes."""
        rule, id = source.rule, episode_id(source.scope, violation.id)
        about = alarm_id(rule.name, violation.key)
        measured = {name: getattr(violation, name) for name in _MEASURED}
        measured["basis"] = rule.basis(source.topic)  # the rule may be edited while the violation lasts
        if (stored := self.log.episodes.get(id)) is None:
            previous = self.log.latest(about)
            if previous is not None and previous.resolved_at is None and previous.serial < violation.serial:
                self._end(previous, violation.since_at, UNKNOWN, now)
            episode = Episode(
                id, about, violation.serial, f"rule {rule.name}: {violation.text}", rule.severity, violation.since_at,
                violation.raised_at, topic=source.topic, by=rule.by, labels=labels, needs_ack=True, **measured,
            )  # fmt: skip
            self.log.put(episode, now)
        elif stored.outcome in ("", UNKNOWN):
            alert_since_at = stored.alert_since_at if stored.about == about and not stored.outcome else 0.0
            self._update(stored, now, about=about, serial=violation.serial, alert_since_at=alert_since_at, **measured)
        if stored is None or not self.log.episodes[id].alert_since_at:
            self._reported.add(about)

    def observe(
        self, alerts: Mapping[str, Alert], recovering: Container[str], units: Container[str], now: float
    ) -> None:
        """Follow the open alerts. `recovering`: those whose problem has ended. `units`: those of this node."""
        for about, alert in alerts.items():
            if (alert != self._observed.get(about) or about in self._reported) and has_episodes(about):
                self._follow(alert, now)
        for episode in [self.log.episodes[id] for id in sorted(self.log.open)]:
            if episode.about in alerts or episode.node:
                continue
            if episode.alert_since_at or rule_unit(episode.rule) not in units:
                outcome = UNKNOWN if episode.topic else RESOLVED
                self._end(episode, self._ended_at.get(episode.about, now), outcome, now)
        self._ended_at = {about: self._ended_at.get(about, now) for about in alerts if about in recovering}
        self._observed = dict(alerts)
        if self._reported:
            self._reported.clear()
            self.match_deliveries(now)

    def record_silences(self, alerts: Iterable[Alert], active: SilenceIndex, expired: SilenceIndex, now: float) -> None:
        """Note in the current episodes who has silenced their alerts, and who has ended that."""
        for alert in alerts:
            about = alert.problem.about
            if not (alert.is_silenced or alert.resumed_at) or not has_episodes(about):
                continue
            silence = (active if alert.is_silenced else expired).find(about, alert.problem)
            if silence is None or not (run := self.log.run_of(alert)):
                continue
            if alert.is_silenced:
                self.log.add_action(run[0], EpisodeAction(silence.from_at, silence.by, SILENCED, silence.note), now)
            elif silence.ended_at and run[0].silenced:
                self.log.add_action(run[0], EpisodeAction(silence.ended_at, silence.ended_by, UNSILENCED), now)

    def end_of(self, alert: Alert) -> float | None:
        """When the problem of a recovering or resolved alert ended, as the history reports it."""
        observed_at = self._ended_at.get(alert.problem.about)
        if observed_at is not None and not alert.problem.occurrence:
            return observed_at
        episodes = self._announced_by(alert)
        return (episodes[0].resolved_at if episodes else None) or observed_at

    def end_orphans(self, nodes: Container[str], now: float) -> None:
        """End the episodes of nodes that are no longer among the other `nodes` of the cluster."""
        for episode in [self.log.episodes[id] for id in sorted(self.log.open)]:
            if episode.node and episode.node not in nodes:
                self._end(episode, now, UNKNOWN, now)

    def _follow(self, alert: Alert, now: float) -> None:
        problem, since_at = alert.problem, round(alert.since_at, 3)
        serial = problem.occurrence.serial if problem.occurrence else self._own_episode(alert, now).serial
        covered = (episode for episode in self.log.of(problem.about) if episode.serial <= serial)

        def is_affected(episode: Episode) -> bool:
            is_unsent = alert.is_silenced and episode.needs_ack and episode.raised_at > alert.told_at
            return episode.serial == serial or not episode.alert_since_at or is_unsent

        needs_ack = problem.kind in (Kind.RULE, Kind.DEVICE) and not alert.is_silenced
        for episode in list(takewhile(is_affected, covered)):
            silenced = episode.silenced or alert.is_silenced
            facts = {"alert_since_at": since_at, "severity": problem.severity, "needs_ack": needs_ack}
            if self.is_edge and needs_ack and not (episode.alert_since_at or episode.notified):
                facts["is_unreported"] = True
            updated = self._update(episode, now, silenced=silenced, **facts)
            if updated.serial == serial:
                self._follow_acknowledgement(updated, alert, now)
        for episode in self.log.awaiting(problem.about) if alert.taken_by else ():
            if episode.serial <= serial:
                self.log.acknowledge(episode, alert.taken_by, alert.note, alert.taken_at)

    def _follow_acknowledgement(self, episode: Episode, alert: Alert, now: float) -> None:
        previous = self._observed.get(episode.about)
        if alert.taken_by and (episode.taken_by, episode.note) != (alert.taken_by, alert.note):
            self.log.acknowledge(episode, alert.taken_by, alert.note, alert.taken_at)
        elif episode.taken_by and not alert.taken_by and previous is not None and previous.taken_by:
            self.log.acknowledge(episode, "", "", now)

    def _own_episode(self, alert: Alert, now: float) -> Episode:
        """The single episode of an alert without violations."""
        problem, since_at = alert.problem, round(alert.since_at, 3)
        serial = int(alert.raised_at * 1000)
        if (latest := self.log.latest(problem.about)) is not None:
            if latest.alert_since_at == since_at:  # a crash may have undone its resolution
                return self._update(latest, now, resolved_at=None, outcome="")
            if latest.resolved_at is None:
                self._end(latest, since_at, UNKNOWN, now)
            serial = max(serial, latest.serial + 1)
        episode = Episode(
            episode_id(self.node, problem.about, since_at), problem.about, serial, problem.text, problem.severity,
            since_at, alert.raised_at, labels=problem.labels, is_shared=problem.shared,
        )  # fmt: skip
        return self.log.put(episode, now)

    def _end(self, episode: Episode, at: float, outcome: str, now: float) -> None:
        self._update(episode, now, resolved_at=max(at, episode.since_at), outcome=outcome)

    def _update(self, episode: Episode, now: float, **facts: Any) -> Episode:
        if (updated := replace(episode, **facts)) == episode:
            return episode
        version = max(episode.version + 1, int(now * 1000))
        if updated.outcome == UNKNOWN:  # a guess must not replace the report of the rule's next node
            version = episode.version + 1
        return self.log.put(replace(updated, version=version), now)

    def record_report(self, episode: Episode, now: float) -> None:
        """Note that the servers have learned of an episode of this edge node."""
        self._update(episode, now, is_unreported=False)

    def record_delivery(self, destination: str, notices: Iterable[Notice], now: float) -> None:
        """Note that a destination has accepted a message."""
        for notice in notices:
            alert = as_local(notice.alert, self.node)
            kind = "recovery" if notice.kind == "AlertSolved" else "digest" if alert.problem.group else "alert"
            if has_episodes(split_node(alert.problem.about)[0]):
                self._match(alert, Notified(now, destination, kind), now)

    def match_deliveries(self, now: float) -> None:
        """Try the deliveries again that have preceded their episodes."""
        for _ in range(len(self._unmatched)):
            self._match(*self._unmatched.popleft(), now)

    def _match(self, alert: Alert, notified: Notified, now: float) -> None:
        if not (episodes := self._announced_by(alert)):
            self._unmatched.append((alert, notified))
        for episode in episodes:
            known = {(item.destination, item.kind) for item in episode.notified}
            if (notified.destination, notified.kind) in known:
                break  # and so have the earlier ones
            if len(episode.notified) < NOTIFIED_MAX:
                self.log.put(replace(episode, notified=tuple(sorted((*episode.notified, notified)))), now)

    def _announced_by(self, alert: Alert) -> list[Episode]:
        """The copy of another node's alert has times of its own."""
        about = alert.problem.about
        if alert.problem.occurrence:
            return self.log.run_until(about, alert.problem.occurrence.serial)
        if not split_node(about)[1]:
            return [item for item in self.log.of(about) if item.alert_since_at == round(alert.since_at, 3)][:1]
        return [item for item in self.log.of(about) if item.overlaps(alert.since_at, alert.raised_at + SKEW_S)][:1]
