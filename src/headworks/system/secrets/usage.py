"""Finds the units, builds and platform settings of this node that use each secret."""

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote

from msgspec.structs import replace

from headworks.config.secret_files import SecretFiles
from headworks.config.secrets import referenced_secrets
from headworks.core.releases.deployed_apps import release_of
from headworks.home import Layout
from headworks.host.releases.build_records import read_notes
from headworks.host.releases.folders import AppFolder
from headworks.model.access.secrets import SecretCopy
from headworks.model.recipes import bindings
from headworks.model.state import State
from headworks.model.supervision.proxy import ACCOUNT_SECRET, certificate_secret
from headworks.names import short
from headworks.system.cluster.store.store_location import read_store_location


def inventory(home: Path, state: State, requested: frozenset[str] = frozenset()) -> dict[str, SecretCopy]:
    """Describe each secret that this node has, uses or has requested. Reads files."""
    units = state.spec.units if state.spec is not None else {}
    users, affected = defaultdict[str, set[str]](set), defaultdict[str, dict[str, int]](dict)
    provisions = bindings.provisions_of(units)
    servers = {name for provision in provisions.values() for name in provision.services}
    passwords = {client.secret for service in provisions for client in bindings.clients_of(units, service)}
    for unit in units.values():
        instances = [state.instances[name] for name in unit.instance_names() if name in state.instances]
        passwords.update(binding.client.secret for binding in unit.bindings)
        phase = 1 if unit.on_apply else 0 if unit.full_name in servers else 2
        active = [
            instance.name
            for instance in instances
            if not instance.held and (unit.on_apply or (unit.kind == "service" and instance.up))
        ]
        for name in referenced_secrets(unit) | referenced_secrets(unquote(unit.streams)) if instances else ():
            users[name].add(short(unit.full_name))
            affected[name].update(dict.fromkeys(active, phase))
        if instances and unit.proxy is not None and unit.proxy.tls:  # nginx reloads it, so nothing restarts
            pems = [*map(certificate_secret, unit.proxy.names)]
            pems = [name for name in pems if (home / Layout.SECRETS / name).exists()] or pems[:1]  # one may cover all
            for name in (*pems, ACCOUNT_SECRET) if unit.proxy.acme else pems:
                users[name].add(short(unit.full_name))
    for user, names in _other_users(home, state):
        for name in names:
            users[name].add(user)
    files = SecretFiles(home)
    return {
        name: replace(
            files.copy(name),
            used_by=tuple(sorted(users[name])),
            requested=name in requested,
            is_binding=name in passwords,
            affected=affected[name],
        )
        for name in sorted({*files.names(), *users, *requested})
    }


def _other_users(home: Path, state: State) -> Iterator[tuple[str, set[str]]]:
    if state.spec is not None:
        yield "broker.users", referenced_secrets(state.spec.broker)
        yield "alerts", referenced_secrets(state.spec.alerts)
        yield "reports", referenced_secrets([report.to for report in state.spec.reports])
        yield "outbound", referenced_secrets(state.spec.outbound)
        for engine, address in state.spec.engines.items():
            yield f"engines.{engine}", referenced_secrets(unquote(address))
    if (location := read_store_location(home)) is not None:  # nodes without the file get it with the store's address
        yield "engines.store", referenced_secrets(location.place.address) & SecretFiles(home).names()
    for app, deployment in state.deployments.items():
        for number in (deployment.current, *((deployment.rollout.new,) if deployment.rollout else ())):
            if (release := release_of(state, app, number)) is not None:
                yield f"{app} (build)", set(read_notes(AppFolder(home, app), release.name).secrets)
                for unit in release.spec.units.values() if deployment.rollout else ():
                    yield short(unit.full_name), referenced_secrets(unit) if unit.instance_names() else set()
