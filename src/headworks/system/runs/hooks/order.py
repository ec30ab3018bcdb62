"""The ordered list of run hooks. Add new hooks here."""

from collections.abc import Callable

from headworks.host.clock import Clock
from headworks.model.cluster.leases import StartPermit
from headworks.system.boot.connection import BootConnection
from headworks.system.runs.hooks import standard
from headworks.system.runs.hooks.cgroup import CgroupHook
from headworks.system.runs.hooks.container import ContainerHook
from headworks.system.runs.hooks.interface import RunHook
from headworks.system.runs.hooks.server_version import ServerVersionHook
from headworks.system.runs.hooks.stage_worker import StageWorkerHook
from headworks.system.runs.hooks.storage import StorageHook
from headworks.system.runs.listeners import Listeners
from headworks.system.runs.log_subscriptions import LogSubscriptions


def run_hooks(
    home: str,
    *,
    connection: BootConnection,
    logs: LogSubscriptions,
    listeners: Listeners,
    permits: dict[str, StartPermit],
    clock: Clock,
    check_broker_port: Callable[[], None],
) -> tuple[RunHook, ...]:
    """Return the hooks in setup order. Cleanup runs in reverse."""
    return (
        standard.PortHook(home, check_broker_port),
        StorageHook(),
        standard.ProgramHook(),
        ServerVersionHook(),
        standard.RedactionHook(),
        CgroupHook(home),
        StageWorkerHook(),
        standard.ListenerHook(listeners, connection),
        standard.LeaseHook(permits),
        standard.InputHook(home, logs, clock),
        standard.OutputHook(logs),
        ContainerHook(home),
    )
