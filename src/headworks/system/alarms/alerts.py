"""Turns persistent conditions into alerts (`core/alarms/alerts.py`) and passes them to the notifier.

It runs after each change, and sleeps while there are no problems. It does not wait for its decisions to be committed,
so alerts are raised and sent even while the store is not writable.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from math import inf

from msgspec.structs import replace

from headworks.config.known_secrets import KnownSecrets
from headworks.core.alarms.alerts import (
    OVERFLOW,
    Findings,
    Memory,
    held_back,
    is_overflowing,
    judge,
    next_check_s,
    reopened,
)
from headworks.core.alarms.consequences import consequences
from headworks.core.alarms.controls import next_change_s
from headworks.core.alarms.episode_log import EpisodeLog
from headworks.core.alarms.episode_recording import RuleSource
from headworks.core.alarms.late_alarms import LateAlarms
from headworks.core.alarms.notification_routes import CONFIRMATION_S, unconfirmed
from headworks.model.alarms.alerts import Alert, AlertsSeen, Problem
from headworks.model.alarms.controls import AlertControlsChanged, silences_in
from headworks.model.alarms.notifications import Notice
from headworks.model.alarms.rules import AlarmDetail, Violation, alarm_id, rule_unit, split_alarm_id
from headworks.model.cluster.fleet import OMITTED_CONDITIONS
from headworks.model.health.conditions import Condition
from headworks.model.keys import ALERT_CONTROLS_KEY, ALERTS_KEY, PLATFORM_KEY
from headworks.model.state import Now, State
from headworks.names import split_node
from headworks.signals.conditions import silence_predecessors, with_only_device
from headworks.system.alarms.episode_replication import EpisodeReplication
from headworks.system.alarms.episodes import Episodes
from headworks.system.alarms.floods import AlarmDetails, with_members
from headworks.system.alarms.labels import alarm_labels
from headworks.system.alarms.notifier import Notifier
from headworks.system.alarms.replication import AlertReplication
from headworks.system.alarms.rule_conditions import is_idle
from headworks.system.alarms.rule_relations import predecessors, with_rule_relations
from headworks.system.context import SystemContext
from headworks.system.health.sources.units import is_final
from headworks.system.health.survey import ConditionSurvey

DEBOUNCE_S = 1.0  # changes within this time are examined together
URGENT_DEBOUNCE_S = 0.02  # the same after a permanent failure
BUSY_FRACTION = 0.1  # of the event loop's time, at most
_OVERFLOW = Condition(
    OVERFLOW,
    "too many alerts are open, so further problems send no messages",
    "resolve their common cause, or stop the rules that fire without need",
    "hw status",
    final=True,
)


class AlertWatch:
    """Raises, repeats and resolves alerts while the platform runs."""

    def __init__(
        self, context: SystemContext, survey: ConditionSurvey, notifier: Notifier, secrets: KnownSecrets
    ) -> None:
        self._controller, self._survey, self._notifier = context.controller, survey, notifier
        self._unit_data, self._peers, self._started = context.unit_data, context.nodes.peers, context.clock.now()
        self.replication = AlertReplication(context)
        self.episodes = Episodes(context)
        context.nodes.own_status.late_alarms = LateAlarms(self.episodes.recording, self.episodes.changed)
        self.episode_replication = EpisodeReplication(context, self.episodes, secrets)
        notifier.on_delivered.append(self._record_delivery)
        self._outlasted = dict[str, float]()  # by alert: the time of a retirement after which its device reported
        self.details: AlarmDetails = {}
        self._memory = Memory()
        self._changed, self._urgent = asyncio.Event(), asyncio.Event()
        self._uncommitted: dict[str, tuple[int, Alert | None]] = {}  # with the turn that commits each change

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Schedule a check after a relevant commit. One without keys has only events, possibly from health."""
        names = self._survey.units.on_commit(state, keys)
        instances = filter(None, map(state.instances.get, names))
        if any(is_final(instance) and instance.unit not in state.alerts for instance in instances):
            self._urgent.set()
        if ALERTS_KEY in keys:
            self.episode_replication.wake.set()
        if names or not keys or keys & {ALERTS_KEY, ALERT_CONTROLS_KEY, PLATFORM_KEY}:
            self._changed.set()

    def wake(self) -> None:
        """Check again, because the members or the conditions have changed."""
        self._changed.set()

    def record_details(self, unit: str, alarms: dict[str, AlarmDetail]) -> None:
        """Store the report of a rule's stage."""
        if _occurrences(alarms) != _occurrences(self.details.get(unit, {})):
            self.wake()
        self.details[unit] = alarms

    def reported_alarms(self) -> Iterator[str]:
        """The IDs of the alarms that rules list. A brief one is an episode a moment before it is an alert."""
        for name, alarms in self.details.items():
            if (unit := self._controller.state.unit(name)) and unit.stage and (rule := unit.stage.rule):
                yield from (alarm_id(rule.name, key) for key in alarms)

    async def record_violations(self, source: RuleSource, violations: Sequence[Violation]) -> bool:
        """Store the violations of a rule as episodes, and return whether they are durable."""
        await self.episodes.loaded.wait()
        state, now = self._controller.state, self._controller.now().wall
        for violation in violations:
            id = alarm_id(source.rule.name, violation.key)
            labels = alarm_labels(state, self._unit_data.devices.labels_of, id, violation)
            self.episodes.recording.record_violation(source, violation, labels, now)
        if self.episodes.recording.has_news:
            self.wake()
        return not violations or await self.episodes.save()

    async def current_episodes(self) -> EpisodeLog:
        """The episodes, including the latest changes of alerts."""
        await self.episodes.loaded.wait()
        self._observed_alerts()
        return self.episodes.log

    def _observed_alerts(self) -> dict[str, Alert]:
        """The open alerts, after their episodes have been updated."""
        alerts, recording = self._open_alerts(), self.episodes.recording
        recording.node = self.replication.node
        recording.is_edge = bool(self.replication.scope)
        recording.observe(alerts, self._memory.well, self._controller.state.instances, self._controller.now().wall)
        self.episodes.changed()
        return alerts

    def _record_delivery(self, destination: str, notices: Sequence[Notice]) -> None:
        self.episodes.recording.record_delivery(destination, notices, self._controller.now().wall)
        self.episodes.changed()

    def is_recovering(self, id: str) -> bool:
        """Whether an alert's problem has ended, so that it will be resolved after `alerts.after`."""
        return id in self._memory.well

    async def run(self) -> None:
        """Run until cancelled."""
        await self._controller.first_turn_done.wait()
        await self.episodes.loaded.wait()
        while True:
            started_at = time.monotonic()
            wait_s = await self._check()
            rest_s = min(DEBOUNCE_S, max(URGENT_DEBOUNCE_S, (time.monotonic() - started_at) / BUSY_FRACTION))
            await _until(self._changed, wait_s)
            await _until(self._urgent, DEBOUNCE_S - rest_s)
            await asyncio.sleep(rest_s)
            self._changed.clear()
            self._urgent.clear()

    async def _check(self) -> float | None:
        """Report the changes, and return the delay before the next check if nothing else changes."""
        snapshot = await self._survey.update()
        state, spec, now = snapshot.state, snapshot.state.spec, snapshot.now
        settings = self._notifier.cluster.settings
        if state.shutting_down or (spec is None and not self._notifier.has_destinations):
            return None
        conditions = {condition.id: condition for condition in self._controller.conditions.all()}
        problems, alerts = self._problems(state, conditions), self._observed_alerts()
        controls, node = state.alert_controls, self.replication.node
        retired_at = {item.key: item.at for item in sorted(controls.retirements.values(), key=lambda item: item.at)}
        self._note_outlasted(state, alerts, retired_at)
        standby, silent = self.replication.standby, self.replication.silent_servers()
        servers, takeover_s = silent.union(self._peers.names), standby.observe(silent, now.steady)
        copies, changes = standby.missing(alerts), reopened(alerts, problems, self._outlasted, now.wall)
        if copies or changes:
            self._report(AlertsSeen(copies, at=now.wall, changed=changes), alerts)
            alerts = self._open_alerts()

        def is_retired(alert: Alert) -> bool:
            at = retired_at.get(split_alarm_id(alert.problem.about)[1], -inf)
            return at >= alert.observed_at and at != self._outlasted.get(alert.problem.about)

        def resolution(id: str, alert: Alert | None) -> str:
            if id in problems or (id in conditions and split_node(id)[0] != OMITTED_CONDITIONS):
                return ""
            if alert is not None and alert.problem.is_standby and split_node(id)[1] in servers:
                outcome = "retired" if is_retired(alert) else "resolved"
                return f"{outcome}: {alert.problem.text}" if standby.has_ended(alert) else ""
            if alert is not None and is_retired(alert):
                return f"retired: {alert.problem.text}"
            return self._survey.resolution(state, id, alert.problem.text if alert else "")

        resolved = {id: reason for id in {**self._memory.wrong, **alerts} if (reason := resolution(id, alerts.get(id)))}
        for id in resolved.keys() & alerts.keys():
            if is_retired(alerts[id]) or alerts[id].problem.is_standby:
                self._memory.well[id] = -inf  # no delay
        active = silences_in("active", controls, now.wall, node)
        expired = silences_in("expired", controls, now.wall, node)
        replaced = predecessors(state) | silence_predecessors(self._unit_data.devices, alerts)
        findings = Findings(problems.values(), resolved, active, expired, replaced)
        ended_at = self._judge(alerts, findings, now)
        alerts = self._observed_alerts()
        self.episodes.recording.record_silences(alerts.values(), active, expired, now.wall)
        self.episodes.changed()
        self._release_rules(state)
        uptime_s = now.steady - self._started.steady
        restored = unconfirmed(alerts, self._started.wall, uptime_s)
        doubtful = restored | held_back(alerts, resolved, now.wall)
        delays = (
            self._notifier.update(
                alerts, lambda alert: resolution(alert.problem.about, alert), doubtful, standby.unavailable, ended_at
            ),
            CONFIRMATION_S - uptime_s if restored else None,
            takeover_s,
            next_check_s(alerts, self._memory, settings, now),
            next_change_s(controls, now.wall),
            self._survey.next_update_s(),
        )
        return min((delay_s for delay_s in delays if delay_s is not None), default=None)

    def _judge(self, alerts: dict[str, Alert], findings: Findings, now: Now) -> Callable[[Alert], float | None]:
        """Report the decisions, and return a lookup of the time at which the problem of a resolved alert ended."""
        end_of, ends = self.episodes.recording.end_of, dict[str, float]()
        if (seen := judge(alerts, findings, self._memory, self._notifier.cluster.settings, now)) is not None:
            ends = {id: min(end_of(alerts[id]) or now.wall, now.wall) for id in seen.solved}
            self._report(replace(seen, at=now.wall, ended_at=ends), alerts)
        overflow = [_OVERFLOW] if is_overflowing(self._open_alerts(), findings.problems) else []
        self._controller.conditions.set(OVERFLOW, overflow)
        return lambda alert: ends.get(alert.problem.about) or end_of(alert)

    def _problems(self, state: State, conditions: dict[str, Condition]) -> dict[str, Problem]:
        secondary = consequences(state, conditions.values())
        problems = {id: _problem(item) for id, item in conditions.items() if not item.pending and id not in secondary}
        problems |= {item.id: _problem(item) for item in self._controller.conditions.grouped()}
        problems = with_only_device(self._unit_data.devices, problems)
        labels_of = self._unit_data.devices.labels_of
        return with_rule_relations(
            with_members(problems, state, self.details, self.replication.floods, labels_of), state
        )

    def _note_outlasted(self, state: State, alerts: dict[str, Alert], retired_at: dict[str, float]) -> None:
        self._outlasted = {id: at for id, at in self._outlasted.items() if id in alerts}
        for id in alerts if retired_at else ():
            rule, key = split_alarm_id(id)
            unit = rule_unit(rule)
            if key in retired_at and key in self.details.get(unit, ()) and unit not in state.alert_controls.pending:
                self._outlasted[id] = retired_at[key]

    def _release_rules(self, state: State) -> None:
        """Drop the reports of removed rules, and the pending retirements of rules that know no device."""
        self.details = {unit: alarms for unit, alarms in self.details.items() if unit in state.instances}
        if pending := state.alert_controls.pending:
            targets = self._unit_data.stage_targets()
            if applied := {unit: ids for unit, ids in pending.items() if is_idle(targets, unit)}:
                self._controller.report(AlertControlsChanged(applied=applied))

    def _report(self, seen: AlertsSeen, alerts: dict[str, Alert]) -> None:
        changes: dict[str, Alert | None] = dict.fromkeys(seen.solved)
        changes |= {alert.problem.about: alert for alert in seen.raised}
        changes |= {problem.about: alerts[problem.about].repeated(problem, seen.at) for problem in seen.repeated}
        changes |= {item.problem.about: alerts[item.problem.about].changed(item, seen.at) for item in seen.changed}
        changes |= {problem.about: alerts[problem.about].recurred(problem, seen.at) for problem in seen.recurred}
        changes |= {id: alerts[id].retold(seen.at) for id in seen.retold}
        if seen.recurred or seen.retold:  # the next step must not wait for the commit
            self._changed.set()
        self._uncommitted |= {id: (self._controller.next_turn, alert) for id, alert in changes.items()}
        self._controller.report(seen)

    def _open_alerts(self) -> dict[str, Alert]:
        """The stored alerts, with the changes that the loop has not committed yet."""
        done = self._controller.turns_done
        self._uncommitted = {id: change for id, change in self._uncommitted.items() if change[0] > done}
        alerts = {**self._controller.state.alerts, **{id: alert for id, (_, alert) in self._uncommitted.items()}}
        return {id: alert for id, alert in alerts.items() if alert is not None}


def _occurrences(alarms: dict[str, AlarmDetail]) -> dict[str, object]:
    return {key: detail.occurrence for key, detail in alarms.items()}


def _problem(condition: Condition) -> Problem:
    return Problem(
        condition.id,
        condition.text,
        condition.failed,
        condition.waiting,
        condition.run,
        condition.final,
        condition.fix,
        condition.command,
        shared=condition.cluster_wide or bool(condition.node),
        recurred_at=condition.recurred_at,
        severity=condition.severity or ("critical" if condition.failed else "warning"),
        kind=condition.kind,
        group=condition.group,
        labels=condition.labels,
        devices=condition.devices,
        occurrence=condition.occurrence,
        items=condition.items,
        period=condition.period,
    )


async def _until(event: asyncio.Event, wait_s: float | None) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(wait_s):
            await event.wait()
