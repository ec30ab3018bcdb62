"""The survey keeps the list of conditions current for problems that no component reports by itself.

Sources that need only the system process's memory run after every relevant change. Those that read files or query the
broker run once a minute, and before each response that shows conditions. Only the machine's thresholds depend on
`health:`.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from math import inf
from pathlib import Path

from headworks.config.certificate_conditions import certificate_conditions
from headworks.config.known_secrets import KnownSecrets
from headworks.errors import Error
from headworks.foundation.timeline import timeline_of
from headworks.host.damage_list import Damage
from headworks.host.offsite_status import gap_conditions, offsite_conditions
from headworks.host.procedures import procedure_conditions
from headworks.host.releases.shared_paths import conflict_conditions
from headworks.host.service_data import data_conditions
from headworks.migrations.copied_queries import copy_conditions
from headworks.model.alarms.notifications import destination_ids
from headworks.model.health.conditions import Condition, Kind
from headworks.model.offsite import offsite_settings
from headworks.model.signals.devices import DEVICE, GATEWAY
from headworks.model.stage.specs import TargetState
from headworks.model.state import State
from headworks.signals.conditions import device_conditions, device_resolution, with_devices
from headworks.signals.limits import device_limit_conditions, value_limit_conditions
from headworks.system.alarms import rule_conditions
from headworks.system.context import SystemContext
from headworks.system.health.monitor import HealthMonitor
from headworks.system.health.platform import BOOT
from headworks.system.health.sources import nodes, stages
from headworks.system.health.sources.dead_letters import DeadLetterConditions
from headworks.system.health.sources.deleted_output import DeletedOutput
from headworks.system.health.sources.logged_incidents import LoggedIncidents
from headworks.system.health.sources.missing_extras import extra_conditions
from headworks.system.health.sources.mixed_replicas import replica_conditions
from headworks.system.health.sources.rollbacks import rollback_conditions
from headworks.system.health.sources.shared_keys import shared_key_conditions
from headworks.system.health.sources.units import UnitConditions
from headworks.system.journals.damage_scan import DamageScan
from headworks.system.stage.release_journals import report_abandoned
from headworks.system.views.snapshot import Snapshot

EVERY_S = 60.0
INITIAL_DELAY_S = 3.0  # stays out of the way during startup
INTERVAL_S_MIN = 2.0  # between surveys that a change requests
OUTCOMES = {  # of conditions that end without a repair
    "retention:": "the records were read or have expired",
    "retention-skip:": "acknowledged or expired; any skipped records remain lost",
    "faults:stage:": "acknowledged",
}
INLINE_MAX = 500  # instances; more are examined in a thread
SUBJECTS_MAX = 100_000  # conditions of units, stages or nodes, whose number the configuration bounds


class ConditionSurvey:
    """Runs the sources in `sources/`, and writes their results to the registry."""

    def __init__(
        self, context: SystemContext, health: HealthMonitor, damage: DamageScan, secrets: KnownSecrets
    ) -> None:
        self._context, self._health, self._damage = context, health, damage
        self._registry = context.controller.conditions
        self.units = UnitConditions(context.controller.state)
        self._stages = stages.StageConditions()
        self._targets: stages.StageTargets = {}  # as of the last update
        self._dead_letters = DeadLetterConditions(context)
        self._deleted_output = DeletedOutput(Path(context.home), time.monotonic())
        self._logged = LoggedIncidents(context, secrets)
        self._updating, self._polling = asyncio.Lock(), asyncio.Lock()
        self._has_topic_outage = False  # of another node's broker, as of the last update
        self._polls = 0  # begun so far
        self._requested = asyncio.Event()
        self.is_complete = False  # every source has run at least once

    async def current(self) -> list[Condition]:
        """Run every source, and return all conditions."""
        return (await self.inspect())[1]

    async def can_work(self) -> bool:
        """Whether this node does its work, including the evaluation of its rules."""
        if any(condition.halts and not condition.node for condition in await self.current()):
            return False
        return rule_conditions.are_evaluated(self._context.controller.state, self._targets, time.monotonic())

    async def inspect(self) -> tuple[Snapshot, list[Condition]]:
        """Like `current`, but also return the snapshot that the unit conditions describe."""
        await self.poll()
        await self._health.measure()
        return await self.update(all_units=True), self._registry.all()

    async def follow(self) -> None:
        """Survey once a minute, and soon after `request`, until cancelled."""
        await self._health.restore()
        await asyncio.sleep(INITIAL_DELAY_S)
        while True:
            self._requested.clear()
            with suppress(Error):  # on a full disk, the next survey tries again
                await self._context.unit_data.incidents.expire(self._context.clock.now().wall)
            await self.current()
            if not self.is_complete:
                self.is_complete = True
                self._registry.notify()
            try:
                async with asyncio.timeout(EVERY_S):
                    await self._requested.wait()
                await asyncio.sleep(INTERVAL_S_MIN)
            except TimeoutError:
                pass

    def request(self) -> None:
        """Survey soon, because a polled source has probably changed."""
        self._requested.set()

    def on_stage_report(self, before: list[TargetState], after: list[TargetState]) -> None:
        """React to a stage's report, unless only its counters have advanced."""
        old, new = (
            [(item.problem, item.warning, bool(item.missed_warning), item.alarms) for item in report]
            for report in (before, after)
        )
        if old != new:
            self._registry.notify()
        if not any(item.dead for item in before) and any(item.dead for item in after):
            self.request()

    async def update(self, *, all_units: bool = False) -> Snapshot:
        """Run the sources that do not block, and return the state that they examined."""
        context, registry = self._context, self._registry
        devices = context.unit_data.devices
        async with self._updating:
            snapshot = await self._health.snapshot()
            state = snapshot.state
            due = self.units.take_due()
            names = state.instances.keys() if all_units else due
            if len(names) > INLINE_MAX:
                of_units = await asyncio.to_thread(self.units.examine, snapshot, names)
            else:
                of_units = self.units.examine(snapshot, names)
            registry.set("units", with_devices(devices, of_units), limit=SUBJECTS_MAX)
        if self._has_topic_outage != bool(context.broker.away):
            self._has_topic_outage = bool(context.broker.away)
            self.request()
        targets = self._targets = context.unit_data.stage_targets()
        of_stages = self._stages.examine(state, targets, snapshot.now)
        registry.set("stage targets", with_devices(devices, of_stages), limit=SUBJECTS_MAX)
        registry.set("devices", device_conditions(devices, state.alerts), limit=SUBJECTS_MAX)
        registry.set("device limits", device_limit_conditions(devices), limit=SUBJECTS_MAX)
        refused_s = {by: at for by, at in context.unit_data.values.refused_s.items() if by in state.instances}
        registry.set("value limits", value_limit_conditions(refused_s, time.monotonic()))
        registry.set("rules", rule_conditions.rule_conditions(state, targets, devices.labels_of), limit=SUBJECTS_MAX)
        registry.set("own processes", _own_conditions(snapshot))
        registry.set("nodes", nodes.cluster_conditions(context.nodes), limit=SUBJECTS_MAX)
        registry.set("bound services", nodes.binding_conditions(context.nodes, state))
        destinations = frozenset(destination_ids(state.spec.alerts) if state.spec is not None else ())
        registry.set("other nodes", nodes.reported_conditions(context.nodes, destinations), limit=SUBJECTS_MAX)
        context.controller.first_survey_done.set()
        return snapshot

    def next_update_s(self) -> float | None:
        """Return the delay after which `update` will find a new condition even if nothing changes."""
        due_at = self._stages.due_at
        return None if due_at == inf else max(0.0, due_at - self._context.clock.now().steady)

    async def poll(self) -> None:
        """Run the sources that block. Concurrent callers share a run that starts after their call."""
        called_after = self._polls
        async with self._polling:
            if self._polls > called_after:
                return
            self._polls += 1
            try:
                polled, damages, _, _ = await asyncio.gather(
                    asyncio.to_thread(self._read, self._context.controller.state),
                    self._damage.known(),
                    self._logged.search(),
                    self._report_abandoned(),
                )
            except asyncio.CancelledError:
                self._polls -= 1
                raise
            for component, conditions in polled.items():
                self._registry.set(component, conditions)
            self._registry.set("damage", _damage_conditions(damages))

    async def _report_abandoned(self) -> None:
        context = self._context
        apps = context.nodes.apps
        shared = {name: app for name, app in apps.registry.apps.items() if apps.has(name)} if apps is not None else {}
        await report_abandoned(Path(context.home), context.controller.state, shared, context.unit_data.incidents)

    def _read(self, state: State) -> dict[str, list[Condition]]:
        context, spec = self._context, state.spec
        home, now = Path(context.home), context.clock.now().wall
        units = [unit for unit in spec.units.values() if unit.data or unit.provides] if spec is not None else []
        offsite = offsite_settings(spec)
        has_broker = context.broker.state == "up" and not (context.broker.external or context.broker.is_remote)
        sources: dict[str, Callable[[], Iterable[Condition]]] = {
            "topics": context.topics.conditions,
            "dead-letters": lambda: self._dead_letters.examine(state),
            "shared-keys": lambda: shared_key_conditions(home, spec) if has_broker else (),
            "backups": lambda: (*data_conditions(home, units, now), *gap_conditions(home)),
            "off-site-backups": lambda: offsite_conditions(home, offsite, timeline_of(home).now()) if offsite else (),
            "certificates": lambda: certificate_conditions(home, spec, now),
            "extras": lambda: extra_conditions(home, spec),
            "sql-endpoint": context.sql.conditions,
            "replica-queries": lambda: replica_conditions(home, spec.units if spec is not None else {}),
            "copied-queries": lambda: copy_conditions(spec.units if spec is not None else {}),
            "output-files": lambda: self._deleted_output.examine(state, time.monotonic()),
            "procedures": lambda: procedure_conditions(home),
            "shared-paths": lambda: conflict_conditions(home, state.deployments),
            "rule-labels": lambda: rule_conditions.label_conditions(context.home, state, self._targets),
            "rollbacks": lambda: rollback_conditions(context.home, state),
        }
        return {name: _polled(name, source) for name, source in sources.items()}

    def resolution(self, state: State, id: str, text: str) -> str:
        """Return why the alert for a condition that has cleared is resolved; empty while that is uncertain."""
        prefix = id.partition(":")[0]
        if self._registry.is_stale(id) or nodes.is_unknown(self._context.nodes, id):
            return ""
        if ":" not in id and "/" in id and "@" not in id:
            return self.units.resolution(state, id)
        if id.startswith(nodes.NODE):
            return nodes.node_resolution(self._context.nodes, id)
        if prefix in (stages.BLOCKED, stages.LATE, stages.MISSED, stages.WARNING) and "@" not in id:
            return self._stages.resolution(state, id)
        if prefix in (DEVICE, GATEWAY) and "@" not in id:
            return device_resolution(self._context.unit_data.devices, state, id, text)
        if prefix == rule_conditions.RULE and "@" not in id:
            return rule_conditions.rule_resolution(state, self._targets, id, text)
        if not self.is_complete:
            return ""
        if (recovery := self._health.recovery_of(id)) is not None:
            return recovery
        outcomes = (outcome for start, outcome in OUTCOMES.items() if id.startswith(start))
        return f"{next(outcomes, 'resolved')}: {text or id}"


def _polled(name: str, source: Callable[[], Iterable[Condition]]) -> list[Condition]:
    """A source that fails must neither stop the system process nor look healthy."""
    try:
        return list(source())
    except (Error, OSError) as error:
        return [Condition(f"check:{name}", f"cannot check the {name.replace('-', ' ')}: {error}")]


def _damage_conditions(damages: list[Damage]) -> Iterator[Condition]:
    for number, damage in enumerate(damages, 1):
        yield Condition(f"store:damage:{number}".removesuffix(":1"), damage.text, damage.fix, kind=Kind.DAMAGE)


def _own_conditions(snapshot: Snapshot) -> Iterator[Condition]:
    if not snapshot.boot_up:
        text = "the boot process is not responding, so units cannot be started or stopped"
        yield Condition(BOOT, text, kind=Kind.HEALTH, failed=True, halts=True)
    if problem := snapshot.trouble:
        text = f"the platform cannot persist its state: {problem}"
        yield Condition("store:writes", text, "free disk space", kind=Kind.STORE, failed=True, halts=True)
