"""Keeps a platform away from servers that it does not run.

A restored copy has the ports and passwords of its original, so a successful login proves nothing. Before a provisioned
service is started, probed, loaded or dumped, no other process may listen on its ports. Bound units and account updates
wait for the service, so they are covered too.

Read next: `host/port_owners.py` identifies listeners; `system/processes/broker.py` guards the broker's port.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from headworks.config.recipes.pins import read_pins
from headworks.errors import Conflict, Error
from headworks.home import Layout
from headworks.host.output.files import directory_of
from headworks.host.port_owners import CheckedRun, ForeignListener, foreign_listener
from headworks.host.processes import running_pid
from headworks.model.specs import UnitSpec
from headworks.model.state import State
from headworks.streams import address


class PortGuard:
    """Detects conflicts. Its methods block.

    A port that another platform was seen to use stays reserved while that platform runs. Otherwise a copy would take
    the port during a restart of the original's server, and receive the writes of the original's clients.
    """

    def __init__(self, home: str) -> None:
        self._home = home
        self._reserved: dict[int, ForeignListener] = {}

    def find(self, ports: Collection[int], runs: Sequence[CheckedRun] = ()) -> ForeignListener | None:
        """The foreign user of one of these ports."""
        if (listener := foreign_listener(ports, self._home, runs)) is not None:
            if listener.home:
                self._reserved[listener.port] = listener
            return listener
        for port in ports:
            if (listener := self._reserved.get(port)) is not None and port in _ports_of(Path(listener.home)):
                return listener._replace(name="a restarting server")
            self._reserved.pop(port, None)
        return None

    def check(self, state: State, unit: UnitSpec) -> None:
        """Raise Conflict if a foreign process has a port of the unit's own service, or of one that it is bound to."""
        for service in _services(state, unit):
            assert service.provides is not None
            runs = [self._run(state, name) for name in _instances(state, service.provides.units)]
            if (listener := self.find(service.provides.ports.values(), runs)) is not None:
                owner = "platform" if listener.home else "process"
                hint = f"stop that {owner}, or set another port in the `vars:` of {service.name}"
                raise Conflict(str(listener), hint=hint)

    def _run(self, state: State, name: str) -> CheckedRun:
        run = state.instances[name].run
        run_id, pid = (run.id, run.pid or 0) if run is not None else ("", 0)
        return CheckedRun(run_id, pid, self._home, str(directory_of(Path(self._home), name) / "lock"))


def port_conflict(home: str, state: State, unit: UnitSpec) -> str:
    """Why a command of this unit could reach a foreign server; empty if it cannot. Blocks."""
    try:
        PortGuard(home).check(state, unit)
    except Conflict as error:
        return error.message
    return ""


def _services(state: State, unit: UnitSpec) -> Iterator[UnitSpec]:
    """A bound service that runs has passed the check itself."""
    if (
        state.spec is not None
        and (own_service := state.spec.service_of(unit)) is not None
        and own_service.provides is not None
        and own_service.provides.ports
    ):
        yield own_service
    for binding in unit.bindings:
        service, instance = state.unit(binding.client.service), state.instances.get(binding.client.service)
        if binding.node or service is None or service.provides is None or instance is None:
            continue
        if instance.run is None or instance.run.pid is None:
            yield service


def _instances(state: State, units: Sequence[str]) -> Iterator[str]:
    for spec in filter(None, map(state.unit, units)):
        yield from (name for name in spec.instance_names() if name in state.instances)


def _ports_of(home: Path) -> set[int]:
    """The ports of the services and the broker of a running platform."""
    ports: set[int] = set()
    with suppress(Error, OSError):
        if running_pid(home / Layout.BOOT_PID) is not None:
            ports.update(port for pin in read_pins(home).values() for port in pin.ports.values())
            ports.update(broker.port for broker in [address.read(home)] if broker is not None)
    return ports
