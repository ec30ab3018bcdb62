"""Adapts a release to the node that prepares it: its own rows of lists, its labels, and the secrets that it lacks."""

import hashlib
from collections.abc import Iterator, Set
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from headworks.config.deployed_app import LoadedApp, PlatformContext
from headworks.config.node_name import member_names, node_label, node_name
from headworks.config.node_values import Lookup, embed_in_address, embed_in_sql, with_own_rows, with_rule_values
from headworks.config.reading.variables import Embed, Reference, VariableError, expand
from headworks.config.secret_files import SecretFiles
from headworks.config.secrets import referenced_secrets
from headworks.connector_api.lists.node_lists import assigned_nodes
from headworks.core.releases.upgrade_waves import needs
from headworks.errors import Refused
from headworks.model.releases.releases import is_release_task
from headworks.model.specs import PlatformSpec, UnitSpec


def with_row_digests(spec: PlatformSpec, home: str) -> PlatformSpec:
    """Set `NodeLists.own_rows`, so that only a change of this node's rows restarts a stage."""
    units, lookup = dict(spec.units), partial(_node_value, home)
    for name, unit in spec.units.items():
        if (stage := unit.stage) is not None and stage.node_lists is not None:
            with suppress(VariableError):  # the stage reports it when it starts
                own = with_own_rows(stage, lookup)
                digest = hashlib.blake2b(f"{own.devices} {own.tags}".encode(), digest_size=8).hexdigest()
                units[name] = replace(unit, stage=replace(stage, node_lists=replace(stage.node_lists, own_rows=digest)))
    return replace(spec, units=units)


def _node_value(home: str, ref: Reference) -> str | None:
    """Other variables get a stand-in."""
    return node_label(home, ref.name) if ref.kind == "label" else node_name(home) if ref.name == "node" else "x"


def check_labels(loaded: LoadedApp, context: PlatformContext) -> None:
    """Refuse a release whose running units could not start again, since a rollback would fail in the same way."""
    if context.running_units is None:
        return
    for name in sorted(context.running_units & loaded.spec.units.keys()):
        try:
            if context.may_run_here(unit := loaded.spec.units[name]):
                _expand_labels(unit, partial(_node_value, context.home))
        except VariableError as error:
            raise Refused(f"cannot update {name}: {error.message}", hint=error.hint) from None


def _expand_labels(unit: UnitSpec, lookup: Lookup) -> None:
    texts: list[tuple[str, Embed | None]] = [(text, None) for text in (*unit.command, *unit.env.values())]
    if (stage := unit.stage) is not None:
        with_rule_values(with_own_rows(stage, lookup), lookup)
        texts += [(address, embed_in_address) for address in (*stage.addresses, *stage.lookups.values())]
        texts.append((stage.sql, embed_in_sql))
    for text, embed in texts:
        expand(text, lookup, embed)


def unknown_node_warnings(spec: PlatformSpec, home: str) -> Iterator[str]:
    """Nobody reads the rows of a mistyped node."""
    members = member_names(home)
    for name, unit in spec.units.items() if members else ():
        if unit.stage is not None and (unknown := sorted(assigned_nodes(unit.stage) - members)):
            yield f"warning: {name} has rows for nodes that have not joined: {', '.join(unknown)[:500]}"


def awaited_secrets(loaded: LoadedApp, context: PlatformContext) -> frozenset[str]:
    """The missing secrets that may block their units instead of the release, because none of those is running here."""
    if context.running_units is None:
        return frozenset()
    units = list(filter(context.may_run_here, loaded.spec.units.values()))
    missing = set[str]().union(*map(referenced_secrets, units)) - SecretFiles(context.home).names()
    required = context.running_units | {unit.full_name for unit in units if is_release_task(unit) or unit.on_apply}
    optional = missing - loaded.build_secrets
    return frozenset(name for name in optional if required.isdisjoint(_blocked_units(loaded.spec, {name})))


def with_blocked_units(spec: PlatformSpec, awaited: Set[str]) -> PlatformSpec:
    """Set `UnitSpec.awaits_secret`."""
    blocked = {name: replace(spec.units[name], awaits_secret=True) for name in _blocked_units(spec, awaited)}
    return replace(spec, units=spec.units | blocked)


def _blocked_units(spec: PlatformSpec, secrets: Set[str]) -> set[str]:
    """The units that use one of these secrets, or need such a unit."""
    blocked = {name for name, unit in spec.units.items() if secrets and secrets & referenced_secrets(unit)}
    while dependents := {name for name, unit in spec.units.items() if blocked.intersection(needs(unit))} - blocked:
        blocked |= dependents
    return blocked
