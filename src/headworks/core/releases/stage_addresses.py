"""Keeps the `service:NAME` addresses of stages current when the members of a replicated service change.

A release stores such an address with the servers of its time. It is recognized by the password of the stage's account.
"""

import re
from collections.abc import Iterator, Mapping
from urllib.parse import parse_qsl

from msgspec.structs import replace

from headworks.model.recipes.bindings import replica_clients
from headworks.model.recipes.provisions import Client, Provision
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import Address, StageSpec, group_of

_SERVERS = re.compile(r"127\.0\.0\.1[:-]\d+(?:[,-]127\.0\.0\.1[:-]\d+)*")  # in an address or a consumer group


def with_current_members(units: Mapping[str, UnitSpec], provisions: Mapping[str, Provision]) -> dict[str, UnitSpec]:
    """Update the addresses of all stages, and the consumer groups that are named after them. Idempotent."""
    stages, groups = {}, list[str]()
    for name, unit in units.items():
        if (stage := unit.stage) is None:
            continue
        clients = [client for client in replica_clients([unit]) if client.service in provisions]
        for client in clients:
            stage = _with_servers(stage, client, provisions[client.service])
        stages[name] = stage
        groups += _groups(unit, stage) if clients else ()
    updated = {name: _with_groups(stage, groups) for name, stage in stages.items()}
    changed = {name: replace(units[name], stage=stage) for name, stage in updated.items() if stage != units[name].stage}
    return {**units, **changed}


def _with_servers(stage: StageSpec, client: Client, provision: Provision) -> StageSpec:
    password, current = f"${{secret:{client.secret}}}", client.fill(provision.address)

    def update(address: str) -> str:
        if password not in address or not (servers := _SERVERS.search(current)):
            return address
        base, _, query = _SERVERS.sub(servers[0], address, count=1).partition("?")
        # A converted service has gained the options that select its primary.
        added = [item for item in current.partition("?")[2].split("&") if f"&{item.split('=')[0]}=" not in f"&{query}"]
        return f"{base}?{'&'.join(filter(None, (*added, query)))}".removesuffix("?")

    lookups = {table: update(address) for table, address in stage.lookups.items()}
    return replace(stage, source=update(stage.source), targets=tuple(map(update, stage.targets)), lookups=lookups)


def _groups(unit: UnitSpec, stage: StageSpec) -> Iterator[str]:
    for target in filter(_SERVERS.search, stage.targets):
        location, _, query = target.partition("?")
        address = Address(location.partition(":")[0], location, dict(parse_qsl(query)).get("table", ""), {})
        yield group_of(stage.position_name(unit.app, unit.name), address)


def _with_groups(stage: StageSpec, groups: list[str]) -> StageSpec:
    """Replace each group in the wiring with those of `groups` that differ from it only in their servers."""
    wiring: dict[str, str] = {}
    for old, source in stage.wiring.items():
        matches = [group for group in groups if _SERVERS.sub("", group) == _SERVERS.sub("", old)]
        wiring |= dict.fromkeys(matches or [old], source)
    return replace(stage, wiring=wiring)
