"""Creates, connects and starts the components of the system process.

    store ─► state store ─► state ─► controller ◄─ boot connection · probes · triggers · unit data · clock · API
                                     └────► effects ─► boot

The exit stack closes everything in reverse order. Called by `__main__.py`. Startup continues in `serving.py` after the
first turn.
"""

import os
from collections.abc import Coroutine
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Any

from headworks.core.apply_config import with_derived
from headworks.foundation import disk_reserve, files
from headworks.foundation.timeline import timeline_of
from headworks.home import Layout
from headworks.host import processes
from headworks.host.cgroups.delegation import release_subtree
from headworks.host.failpoints import failpoint
from headworks.migrations.home_files import migrate_files
from headworks.model.keys import PLATFORM_KEY
from headworks.model.state import State
from headworks.system.access.unit_users import UnitUsersFile
from headworks.system.boot.connection import BootConnection
from headworks.system.clock_monitor import ClockMonitor
from headworks.system.cluster.fleet.own_status import OwnStatus
from headworks.system.cluster.membership import Nodes
from headworks.system.cluster.topics.topics_start import NodeTopics
from headworks.system.context import SystemContext
from headworks.system.journals.boot_journal import BootJournal
from headworks.system.journals.event_history import History
from headworks.system.journals.runtime_plans import RuntimePlans
from headworks.system.journals.store_journal import StoreJournal
from headworks.system.loop.controller import Controller
from headworks.system.loop.state_store import StateStore
from headworks.system.loop.tasks import start_task
from headworks.system.outbound_copy import OutboundCopy
from headworks.system.processes.app_tree import AppTree
from headworks.system.processes.broker import Broker
from headworks.system.processes.console import Console
from headworks.system.processes.declared_topics import DeclaredTopics
from headworks.system.processes.dropped_archives import DroppedArchives
from headworks.system.processes.image_keeper import ImageKeeper
from headworks.system.processes.release_repair import ReleaseRepair
from headworks.system.processes.sql_endpoint import SqlEndpoint
from headworks.system.proxy.reconciler import ProxyReconciler
from headworks.system.runs.data_directories import DataDirectories
from headworks.system.runs.effects import EffectRunner
from headworks.system.runs.log_subscriptions import LogSubscriptions
from headworks.system.runs.probe_schedule import Probes
from headworks.system.runs.rule_stages import RuleStages
from headworks.system.runs.smoke_tests import SmokeTests
from headworks.system.runs.source_checks import SourceChecks
from headworks.system.runs.spawn_request import Installation, installation_of
from headworks.system.runs.usage_meter import Meter
from headworks.system.scheduling.changed_files import FileWatcher
from headworks.system.scheduling.input_watcher import InputWatcher
from headworks.system.scheduling.store_changes import StoreWatcher
from headworks.system.service_monitor import watch_service_code
from headworks.system.stage import history as stage_history
from headworks.system.startup import store_repair
from headworks.system.startup.next_config import apply_next_config
from headworks.system.startup.steady_clock import clock_of
from headworks.system.startup.version_trial import OwnVersion
from headworks.system.transport.sockets import ApiSockets
from headworks.system.unit_data.unit_data import UnitData


async def assemble(home: Path, closing: AsyncExitStack) -> SystemContext:
    """Load the state and connect the components, without starting them."""
    directory = home / Layout.SYSTEM_FOLDER
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    migrate_files(home)
    version = OwnVersion(home)
    store, lost = await store_repair.open_store_of(home)
    closing.push_async_callback(store.close)
    with suppress(OSError):  # disk full: clients get the PID from boot instead
        disk_reserve.replace(directory / "pid", processes.pid_file_content(os.getpid()), durable=False)
    history = History(directory)
    closing.push_async_callback(history.finish)
    state_store = StateStore(store, history, home, is_on_trial=version.on_trial)
    entries = await store_repair.load(state_store, store, home, lost)
    timeline_of(home).record(starting=True)
    clock = clock_of(home, entries)

    installation = installation_of(home)
    controller = Controller(clock, state_store, with_derived(entries), failpoint(directory))
    journal = BootJournal(home / Layout.BOOT_FOLDER)
    closing.callback(journal.close)
    boot_connection, log_subscriptions = BootConnection(str(home), clock, controller, journal), LogSubscriptions(home)
    boot_connection.plans = RuntimePlans(home)
    closing.callback(boot_connection.plans.close)
    broker = Broker(str(home), controller, boot_connection)
    rule_stages = RuleStages(str(home), boot_connection, controller, clock)
    controller.effects = EffectRunner(
        installation,
        boot_connection,
        log_subscriptions,
        clock,
        controller,
        rule_stages=rule_stages,
        check_broker_port=broker.check_port,
    )
    closing.callback(lambda: release_subtree(str(home)) if controller.state.shutting_down else None)
    unit_data = UnitData(home, installation.token, controller, clock, store)
    api_sockets = ApiSockets(installation)
    boot_connection.on_seen.append(api_sockets.boot_seen)
    closing.callback(api_sockets.close)
    nodes = Nodes(str(home), store, controller, boot_connection)
    nodes.own_status = OwnStatus(unit_data.stage_targets, unit_data.devices.digest)
    return SystemContext(
        str(home),
        controller,
        history,
        state_store,
        boot_connection,
        clock,
        store,
        Meter(str(home)),
        log_subscriptions,
        clock.now().wall,
        unit_data,
        installation,
        rule_stages,
        broker,
        DeclaredTopics(home, controller, broker),
        api_sockets,
        Console(str(home), controller, boot_connection),
        version,
        nodes,
        NodeTopics(str(home), nodes, broker, boot_connection),
        ProxyReconciler(home, controller, boot_connection, nodes, log_subscriptions.output),
        SqlEndpoint(home, controller, boot_connection),
        startup_configs=[],
    )


def _copy_settings_to_files(context: SystemContext) -> None:
    """Keep the platform's name, zone, outbound settings and users where other processes read them."""
    controller = context.controller
    outbound = OutboundCopy(Path(context.home), controller)
    users = UnitUsersFile(Path(context.home))
    for copy in (partial(save_name_and_zone, context.installation), outbound.on_commit, users.on_commit):
        copy(controller.state, {PLATFORM_KEY})
        controller.on_commit.append(copy)


async def start(context: SystemContext, closing: AsyncExitStack) -> None:
    """Start everything except the loop itself. The first event that the loop gets is `BootSeen`."""
    controller, state = context.controller, context.controller.state
    data_dirs = DataDirectories(context.installation, controller)
    probes = Probes(context.installation, context.log_subscriptions, controller.report, data_dirs)
    changes = StoreWatcher(context.store, controller)
    smoke = SmokeTests(probes, controller.report)
    sources = SourceChecks(Path(context.home), controller, context.unit_data.devices)
    arrivals, file_watcher = InputWatcher(context.home, controller), FileWatcher(context.home, controller)
    controller.on_commit += [
        context.log_subscriptions.on_commit,
        data_dirs.on_commit,
        probes.on_commit,
        smoke.on_commit,
        sources.on_commit,
        context.proxy.on_commit,
        changes.on_commit,
        file_watcher.on_commit,
        context.boot_connection.plans.on_commit,
    ]
    await follow_topics(context, arrivals, closing)
    _copy_settings_to_files(context)
    stage_history.create(Path(context.home), state.spec.units.values() if state.spec else ())
    apply_next_config(context)
    releases = follow_releases(context)
    context.boot_connection.plans.start(state)
    await context.unit_data.start(state, context.meter)
    for component, close in (
        (context.log_subscriptions, context.log_subscriptions.output.close),
        (data_dirs, data_dirs.close),
        (probes, probes.close),
        (smoke, smoke.close),
        (sources, sources.close),
        (changes, changes.close),
        (file_watcher, file_watcher.close),
    ):
        component.start(state)
        closing.callback(close)
    store_journal = StoreJournal(context.store, Path(context.home) / Layout.STORE_CHANGES)
    closing.callback(store_journal.close)
    clock_monitor = closing.enter_context(ClockMonitor(Path(context.home), controller, context.clock))
    images = ImageKeeper(context.home, controller)
    closing.callback(images.close)
    for work in (
        context.history.run(),
        context.boot_connection.journal.run(),
        context.boot_connection.plans.run(),
        context.boot_connection.follow(),
        context.broker.process.follow(),
        context.console.process.follow(),
        context.sql.process.follow(),
        context.proxy.follow(),
        images.follow(),
        *releases,
        context.topics.follow(),
        store_journal.run(),
        clock_monitor.run(),
        watch_service_code(Path(context.home), controller),
    ):
        closing.callback(start_task(work).cancel)


async def follow_topics(context: SystemContext, arrivals: InputWatcher, closing: AsyncExitStack) -> None:
    """Keep triggers attached to the topics that this node uses, even when those move to another node."""
    controller = context.controller
    closing.callback(context.node_topics.close)
    await context.node_topics.start()
    controller.on_commit += [context.node_topics.on_commit, arrivals.on_commit]
    context.broker.on_moved.append(lambda: arrivals.topics_moved(controller.state))
    arrivals.start(controller.state)
    closing.callback(arrivals.close)


def follow_releases(context: SystemContext) -> list[Coroutine[Any, Any, None]]:
    """Return the background jobs for deployed apps. Stale releases are detected here, before any unit starts."""
    repair = ReleaseRepair(context.home, context.controller, context.boot_connection)
    repair.start()
    context.controller.on_commit.append(repair.on_commit)
    tree = AppTree(context.home, context.controller, context.store)
    context.controller.on_commit.append(tree.on_commit)
    dropped = DroppedArchives(context.home, context.boot_connection, [tree.changed, repair.wake])
    return [repair.follow(), dropped.follow(), tree.follow()]


def save_name_and_zone(installation: Installation, state: State, keys: set[str]) -> None:
    """Save the platform's name and time zone in files, for commands that need them while this process is down."""
    if PLATFORM_KEY not in keys or state.spec is None:
        return
    for name, text in ((Layout.PLATFORM_NAME, state.spec.name), (Layout.PLATFORM_ZONE, state.spec.zone)):
        file = Path(installation.home) / name
        with suppress(OSError):  # disk full: the directory's name and the machine's zone serve as fallbacks
            if not file.exists() or file.read_text().strip() != text:
                files.replace(file, f"{text}\n".encode(), durable=True)
