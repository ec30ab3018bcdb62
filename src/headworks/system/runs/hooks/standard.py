"""The run hooks that need only a few lines each."""

from collections.abc import Callable, Sequence
from pathlib import Path

from headworks.home import Layout
from headworks.host.clock import Clock
from headworks.host.service_data import check_programs
from headworks.host.stage_workers import ADDRESSES_VARIABLE
from headworks.model.cluster.leases import StartPermit
from headworks.model.specs import UnitSpec
from headworks.model.state import Run, State, request_chain
from headworks.native import IS_LINUX
from headworks.system.boot.connection import BootConnection
from headworks.system.cluster.ports.nginx_control import NginxControl
from headworks.system.runs import spawn_request
from headworks.system.runs.causes import cause_lines
from headworks.system.runs.hooks.interface import PendingRun, RunHook
from headworks.system.runs.listeners import Listeners
from headworks.system.runs.log_subscriptions import LogSubscriptions
from headworks.system.runs.port_conflicts import PortGuard
from headworks.system.runs.run_input import remove_run_input, write_run_input
from headworks.system.scheduling.streams_engine import StreamsEngine


class PortHook(RunHook):
    """Rejects a start that would reach a foreign server at the address of a service or of the broker."""

    def __init__(self, home: str, check_broker_port: Callable[[], None]) -> None:
        self._guard, self._check_broker_port = PortGuard(home), check_broker_port

    def prepare(self, run: PendingRun) -> None:
        if run.unit.publish is not None and run.unit.proxy is None:
            ports = {run.unit.publish.port, *run.unit.more_ports, *run.unit.peer_ports}
            NginxControl(Path(run.installation.home, Layout.NGINX_FOLDER)).await_release(ports)
        self._guard.check(run.state, run.unit)
        if run.unit.uses_topics:
            self._check_broker_port()


class ProgramHook(RunHook):
    """Checks that the working directory and the program exist."""

    def prepare(self, run: PendingRun) -> None:
        check_programs(run.installation.home, run.unit, run.id)
        spawn_request.check(run.launch, run.id)


class RedactionHook(RunHook):
    """Records the run's secrets before it can print them."""

    def prepare(self, run: PendingRun) -> None:
        spawn_request.note_private(run.installation, run.unit, run.launch)


class InputHook(RunHook):
    """Passes the request, records, files or upstream runs that triggered the run."""

    def __init__(self, home: str, logs: LogSubscriptions, clock: Clock) -> None:
        self._home, self._logs, self._clock = home, logs, clock

    def prepare(self, run: PendingRun) -> None:
        if run.record is None:
            return
        env, upstream = run.request.env, run.record.after
        env.update(request_variables(run.state, run.unit, run.record))
        if upstream:
            env["HEADWORKS_AFTER"] = " ".join(upstream)
        elif run.record.trigger_input is None:
            return
        streams = StreamsEngine.of(self._home, run.platform).for_unit(run.unit)
        causes = cause_lines(self._logs.output, run.state, upstream, self._clock.now()) if upstream else ()
        env.update(write_run_input(streams, run.id, run.record.trigger_input, run.owner(), causes))

    async def cleanup(self, runs: Sequence[str]) -> None:
        for run in runs:
            remove_run_input(self._home, run)


class OutputHook(RunHook):
    """Opens and closes the run's log files."""

    def __init__(self, logs: LogSubscriptions) -> None:
        self._logs = logs

    def prepare(self, run: PendingRun) -> None:
        stdio = self._logs.prepare(run.id, run.unit, run.owner())
        run.request.stdout, run.request.stderr = str(stdio.stdout), str(stdio.stderr)

    async def cleanup(self, runs: Sequence[str]) -> None:
        for run in runs:
            self._logs.output.ended(run)


class ListenerHook(RunHook):
    """Has the boot process open the sockets that the run inherits."""

    def __init__(self, listeners: Listeners, connection: BootConnection) -> None:
        self._listeners, self._connection = listeners, connection

    async def acquire(self, run: PendingRun) -> None:
        if not IS_LINUX and run.unit.stage is not None:  # the portable boot process holds no sockets
            run.request.env[ADDRESSES_VARIABLE] = " ".join(run.launch.listen.values())
            return
        addresses = {
            spawn_request.listener_name(run.unit, name): address for name, address in run.launch.listen.items()
        }
        names = await self._listeners.listen(self._connection.boot, run.id, addresses)
        run.request.listeners = [names[name] for name in addresses]

    async def cleanup(self, runs: Sequence[str]) -> None:
        await self._listeners.ended(self._connection.boot, runs)


class LeaseHook(RunHook):
    """Passes a singleton's lease deadline and fencing token."""

    def __init__(self, permits: dict[str, StartPermit]) -> None:
        self._permits = permits

    async def acquire(self, run: PendingRun) -> None:
        if (permit := self._permits.get(run.id)) is not None:
            run.request.lease_until = permit.until
            run.request.env["FENCE_TOKEN"] = str(permit.token)

    async def cleanup(self, runs: Sequence[str]) -> None:
        for run in runs:
            self._permits.pop(run, None)


def request_variables(state: State, unit: UnitSpec, run: Run) -> dict[str, str]:
    """Link a task's requests to the request that started it. A service's requests are independent."""
    request = state.requests.get(run.request or "") if unit.kind == "task" else None
    return {} if request is None else {"HEADWORKS_REQUEST": request_chain(request.id, request.ttl, request.ancestors)}
