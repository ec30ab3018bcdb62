"""The components of the system process, as passed to API handlers. Created by `serving.py`."""

from collections.abc import Sequence

from headworks import names
from headworks.config.known_secrets import KnownSecrets
from headworks.signals.live import LiveSignals
from headworks.system.access.propagation import GrantPropagation
from headworks.system.alarms.alerts import AlertWatch
from headworks.system.alarms.notifier import Notifier
from headworks.system.changes.recorder import ChangeRecorder
from headworks.system.cleanup.disk_cleaner import DiskCleaner
from headworks.system.context import SystemContext
from headworks.system.health.monitor import HealthMonitor
from headworks.system.health.survey import ConditionSurvey
from headworks.system.journals.damage_scan import DamageScan
from headworks.system.processes.reader_watch import ReaderWatch
from headworks.system.proxy.renewal import CertificateRenewal
from headworks.system.replicas.catalog import ReplicaCatalog
from headworks.system.secrets.distribution import SecretDistribution
from headworks.system.signals.notebook import Notebook
from headworks.system.signals.writer import DeviceWriter
from headworks.system.unit_data.collection_spans import CollectionSpans
from headworks.system.unit_data.station_devices import StationDevices
from headworks.system.views.snapshot import Snapshot


class ApiContext(SystemContext, frozen=True):
    """`SystemContext` plus the observers."""

    access: GrantPropagation
    damage: DamageScan
    health: HealthMonitor
    survey: ConditionSurvey
    notifier: Notifier
    alerts: AlertWatch
    secrets: KnownSecrets
    disk: DiskCleaner
    distribution: SecretDistribution
    replicas: ReplicaCatalog
    readers: ReaderWatch
    renewal: CertificateRenewal
    changes: ChangeRecorder
    station_devices: StationDevices
    spans: CollectionSpans
    notebook: Notebook
    live_signals: LiveSignals
    writer: DeviceWriter

    async def snapshot(self, *, usage: bool = False, of: Sequence[str] = ()) -> Snapshot:
        """Return the last committed state with the data that responses need. `of` limits `usage` to those units."""
        now, state = self.clock.now(), self.controller.state
        only = names.resolve_all(of, state.instances) if usage and of else None
        used = await self.meter.sample(state, now.steady, only) if usage else {}
        problem = self.state_store.trouble  # if set, the state may be missing the exit of a run
        gone = await self.boot_connection.gone(state) if problem else frozenset()
        counts = self.log_subscriptions.output.statistics()
        dropped = {name: count["dropped_bytes"] for name, count in counts.items() if count["dropped_bytes"]}
        return Snapshot(
            state, now, self.boot_connection.up, used, dropped, problem, gone, self.meter.cgroups if usage else {}
        )
