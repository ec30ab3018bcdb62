"""Second phase of startup: adds the observers (health, alerts, corruption, disk usage) and starts the API servers.

Units do not depend on these, so `__main__.py` imports this module while the first units are already running. The first
phase is in `assemble.py`.
"""

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from msgspec.structs import asdict

from headworks.config.known_secrets import KnownSecrets
from headworks.signals.live import LiveSignals
from headworks.system.access.propagation import GrantPropagation
from headworks.system.access.registry import GrantRegistry
from headworks.system.alarms.alerts import AlertWatch
from headworks.system.alarms.heartbeat import Heartbeat
from headworks.system.alarms.notifier import Notifier
from headworks.system.api.application import application, for_nodes
from headworks.system.api.context import ApiContext
from headworks.system.api.events.changes import follow_changes
from headworks.system.changes.recorder import ChangeRecorder
from headworks.system.cleanup.disk_cleaner import DiskCleaner
from headworks.system.cleanup.housekeeping import run_housekeeping
from headworks.system.cleanup.reserve_keeper import ReserveKeeper
from headworks.system.cleanup.volume_expiry import VolumeExpiry
from headworks.system.context import SystemContext
from headworks.system.health.limit_monitor import LimitMonitor
from headworks.system.health.monitor import HealthMonitor, Watched
from headworks.system.health.platform import StoreHealth
from headworks.system.health.process_watch import ProcessWatch
from headworks.system.health.survey import ConditionSurvey
from headworks.system.journals.damage_scan import DamageScan
from headworks.system.loop.tasks import start_task
from headworks.system.processes.reader_watch import ReaderWatch
from headworks.system.proxy.renewal import CertificateRenewal
from headworks.system.replicas.catalog import ReplicaCatalog
from headworks.system.replicas.guards import await_restart_turn
from headworks.system.secrets.distribution import SecretDistribution
from headworks.system.secrets.queued_secrets import SecretInbox
from headworks.system.signals.notebook import Notebook
from headworks.system.signals.writer import DeviceWriter
from headworks.system.transport.server import Server
from headworks.system.unit_data.collection_spans import CollectionSpans
from headworks.system.unit_data.station_devices import StationDevices
lazy from headworks.nodes.calls import MESSAGE_BYTES_MAX


def with_observers(context: SystemContext, closing: AsyncExitStack) -> ApiContext:
    """Create the observers without starting them."""
    home, controller = Path(context.home), context.controller
    damage = DamageScan(home, context.store)
    disk = DiskCleaner(context)
    store = StoreHealth(context.store, context.state_store, damage, disk)
    store.unit_data, store.shared_trouble = context.unit_data, context.nodes.store_error
    watched = Watched(controller, context.state_store, context.boot_connection, context.clock, store, context.broker)
    health = HealthMonitor(home, watched)
    closing.callback(health.history.close)
    secrets = KnownSecrets(home, lambda: () if (spec := controller.state.spec) is None else spec.units.values())
    distribution = SecretDistribution(context)
    replicas = ReplicaCatalog(context, distribution)
    context.nodes.member_turn = partial(await_restart_turn, replicas)
    survey = ConditionSurvey(context, health, damage, secrets)
    notifier = Notifier(context, secrets)
    changes = ChangeRecorder(home, controller)
    return ApiContext(
        **asdict(context),
        access=GrantPropagation(context, GrantRegistry(home)),
        damage=damage,
        health=health,
        survey=survey,
        notifier=notifier,
        alerts=AlertWatch(context, survey, notifier, secrets),
        secrets=secrets,
        disk=disk,
        distribution=distribution,
        replicas=replicas,
        changes=changes,
        writer=DeviceWriter(context, changes, secrets),
        readers=ReaderWatch(context),
        station_devices=StationDevices(context, secrets),
        spans=CollectionSpans(context),
        notebook=Notebook(context),
        live_signals=LiveSignals(context.unit_data.devices),
        renewal=CertificateRenewal(home, controller, context.proxy, distribution),
    )


def start_observers(context: ApiContext, closing: AsyncExitStack) -> None:
    """Connect the observers and start their background tasks."""
    alerts = context.alerts
    heartbeat = Heartbeat(Path(context.home), context.controller, context.survey.can_work)
    context.controller.on_commit.append(heartbeat.on_commit)
    context.broker.process.on_up.append(context.survey.request)
    context.unit_data.on_stage_report = context.survey.on_stage_report
    context.nodes.on_members_changed.append(alerts.wake)
    closing.callback(start_task(context.distribution.follow()).cancel)
    context.controller.conditions.on_change.append(alerts.wake)
    context.controller.on_commit.append(alerts.on_commit)
    closing.callback(start_task(asyncio.to_thread(context.secrets.record_configured)).cancel)
    closing.callback(context.changes.journal.close)
    health = context.health
    for work in (
        context.access.follow(),
        context.disk.follow(),
        follow_changes(context),
        run_housekeeping(Path(context.home), context.controller),
        ReserveKeeper(Path(context.home), context.controller).run(),
        context.replicas.follow(),
        context.readers.follow(),
        SecretInbox(context, context.distribution).follow(),
        context.station_devices.follow(),
        context.spans.run(),
        context.notebook.follow(),
        context.renewal.follow(),
        context.damage.run(),
        health.history.run(),
        context.survey.follow(),
        context.notifier.run(),
        context.notifier.cluster.follow(context.distribution),
        heartbeat.run(),
        ProcessWatch(context).follow(),
        alerts.run(),
        alerts.episodes.run(),
        alerts.episode_replication.follow(),
        alerts.replication.follow(),
        VolumeExpiry(context.installation.home, context.controller).run(),
        LimitMonitor(context.home, context.controller, context.clock).follow(),
    ):
        closing.callback(start_task(work).cancel)


async def serve(context: ApiContext, closing: AsyncExitStack) -> None:
    """Serve the API, including the requests that are already queued on its sockets."""
    server = Server(application(context))
    closing.push_async_callback(context.unit_data.close)  # runs last: units send data until the server closes
    closing.push_async_callback(context.spans.save)
    closing.push_async_callback(server.close)
    closing.callback(context.history.wake_readers)
    closing.callback(context.changes.wake_readers)
    closing.callback(context.unit_data.release_waiters)  # runs first, to complete pending long polls
    closing.callback(context.controller.release_waiters)
    for api_socket in context.api_sockets.open:
        await server.listen(api_socket.sock)
    closing.callback(start_task(context.api_sockets.restore_files(server.listen)).cancel)


def server_for_nodes(context: ApiContext) -> Server:
    """Create a separate server for other nodes, so that their load does not count against local clients."""
    return Server(for_nodes(context), MESSAGE_BYTES_MAX)
