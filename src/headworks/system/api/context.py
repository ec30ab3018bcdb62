"""ApiContext: the parts of the system process, for the handlers of the API. Created by `serving.py`."""

from __future__ import annotations

from collections.abc import Sequence

from headworks import names
from headworks.config.known_secrets import KnownSecrets
from headworks.system.api.snapshot import Snapshot
from headworks.system.cleanup.disk_cleaner import DiskCleaner
from headworks.system.context import SystemContext
from headworks.system.health.monitor import HealthMonitor
from headworks.system.health.survey import ConditionSurvey
from headworks.system.journals.damage_scan import DamageScan
from headworks.system.notifications.notifier import Notifier
from headworks.system.processes.reader_watch import ReaderWatch
from headworks.system.replicas.catalog import ReplicaCatalog
from headworks.system.secrets.distribution import SecretDistribution


class ApiContext(SystemContext, frozen=True):
    """All parts of this system process."""

    damage: DamageScan
    health: HealthMonitor
    survey: ConditionSurvey
    notifier: Notifier
    secrets: KnownSecrets
    disk: DiskCleaner
    distribution: SecretDistribution
    replicas: ReplicaCatalog
    readers: ReaderWatch

    async def snapshot(self, *, usage: bool = False, of: Sequence[str] = ()) -> Snapshot:
        """The last committed state, with what answers need. `of`: the usage of only these units is needed."""
        now, state = self.clock.now(), self.controller.state
        only = names.resolve_all(of, state.instances) if usage and of else None
        used = await self.meter.sample(state, now.steady, only) if usage else {}
        trouble = self.state_store.trouble  # then a run may have ended, and the state cannot know it
        gone = await self.boot_connection.gone(state) if trouble else frozenset()
        counts = self.log_subscriptions.output.statistics()
        dropped = {name: count["dropped_bytes"] for name, count in counts.items() if count["dropped_bytes"]}
        return Snapshot(
            state, now, self.boot_connection.up, used, dropped, trouble, gone, self.meter.cgroups if usage else {}
        )
