"""The services that recipes provide, and data that no unit uses, for `hw service ls` and the console."""

import asyncio
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec

from headworks.config.recipes.pins import Pin, read_pins
from headworks.host.data_directories import DataDirectory
from headworks.host.disk_usage import used_bytes
from headworks.host.offsite_status import OffsiteSummary, offsite_summary
from headworks.host.service_data import data_conditions, data_root, last_backup, old_data
from headworks.model.cluster.merged_response import MergedResponse
from headworks.model.limits import NAME
from headworks.model.offsite import RECIPE, offsite_settings
from headworks.model.recipes.bindings import clients_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.views.snapshot import Snapshot, actual_state


class ServiceShape(msgspec.Struct, frozen=True):
    """A service. `state` is that of its main unit, or `unused` if only its data or pin remains."""

    name: str
    recipe: str
    version: str
    ports: dict[str, int]
    directory: str
    size_bytes: int
    old_data: list[str]  # directories from before upgrades
    state: str = "unused"
    bindings: list[str] = []
    last_backup_at: float | None = None
    warnings: list[str] = []
    node: str | msgspec.UnsetType = msgspec.UNSET  # in merged responses


class ServiceList(MergedResponse, frozen=True):
    """Response of GET /v1/services."""

    services: list[ServiceShape]
    offsite: list[OffsiteSummary] = msgspec.field(default_factory=list)  # as in `GET /v1/platform`
    schema: str = "hw.services/1"

    @classmethod
    def joined(cls, answers: Mapping[str, ServiceList], here: str, query: Mapping[str, str]) -> ServiceList:
        """Concatenate the nodes' lists, labelling each row with its node."""
        return cls(
            [msgspec.structs.replace(row, node=node) for node in answers for row in answers[node].services],
            [msgspec.structs.replace(row, node=node) for node in answers for row in answers[node].offsite],
        )


@endpoint("GET", "/v1/services", role="viewer", anywhere=True)
async def services(context: ApiContext, http: Http) -> ServiceList:
    """List provisioned services with their bindings and last backup."""
    home, snapshot = Path(context.home), await context.snapshot()
    rows, offsite = _services(home, snapshot, context.clock.now().wall), offsite_settings(snapshot.state.spec)
    return await asyncio.to_thread(lambda: ServiceList(list(rows), [offsite_summary(home, offsite)] if offsite else []))


def _services(home: Path, snapshot: Snapshot, now: float) -> Iterator[ServiceShape]:
    state, pins = snapshot.state, read_pins(home)
    units = state.spec.units if state.spec is not None else {}
    stored = {path.name for path in data_root(home).glob("*") if NAME.fullmatch(path.name)}
    for name in sorted({*pins, *stored, *(unit.name for unit in units.values() if unit.provides)}):
        unit, pin, directory = units.get(f"main/{name}"), pins.get(name, Pin("")), data_root(home) / name
        if (unit is not None and unit.provides is None) or pin.recipe == RECIPE:
            continue
        if unit is not None and unit.here == ():  # a replicated service without a member on this node
            if name not in pins:
                continue
            unit = None
        size_bytes, copies = sum(used_bytes(directory).values()), list(map(str, old_data(home, name)))
        row = ServiceShape(name, pin.recipe, pin.programs.version, pin.ports, str(directory), size_bytes, copies)
        if unit is not None and unit.provides is not None:
            instance = state.instances.get(unit.full_name)
            row = msgspec.structs.replace(
                row,
                state=actual_state(snapshot, instance).value if instance else "stopped",
                ports=unit.provides.ports,
                bindings=[client.unit for client in clients_of(units, unit.full_name)],
                last_backup_at=last_backup(DataDirectory(home, unit)) if unit.data else None,
                warnings=[condition.text for condition in data_conditions(home, [unit], now)],
            )
        yield row
