"""Derives the permissions of an edge node from the deployed releases. Pure.

All inputs are written by servers, so an edge node cannot extend its permissions. They cover every unit that *may* run
on the node, because it prepares a release before any unit is assigned to it.

Used by `system/cluster/edge/edge_grants.py`.
"""

import re
from collections.abc import Iterable, Iterator, Mapping

from headworks.core.cluster.placement import matches
from headworks.core.cluster.view import Cluster
from headworks.model.cluster.assignments import ClusterApp
from headworks.model.cluster.edge_access import NODE_VARIABLE, EdgeGrant, ReleaseAccess, UnitAccess
from headworks.model.cluster.placement import Node

_PLAIN_NAME = re.compile(r"[\w./-]+", re.ASCII)  # no unresolved variable, and no wildcard from a label


def grant_of(node: Node, cluster: Cluster, access: Mapping[tuple[str, int], ReleaseAccess]) -> EdgeGrant:
    """The permissions of an edge node. `access` is indexed by app and release number."""
    releases, units, declared = set[tuple[str, str]](), set[str](), list[UnitAccess]()
    for app, app_releases in cluster.releases.items():
        in_use = set(_releases_in_use(cluster, app))
        for number, release in app_releases.items():
            for name, unit in release.units.items():
                if unit.node is None or release.alone or not matches(unit.node, node):
                    continue
                releases.add((app, release.name))
                if number in in_use:
                    units.add(f"{app}/{name}")
                    declared.append(access.get((app, number), ReleaseAccess()).units.get(name, UnitAccess()))
    resources = {
        field: _resolved({name for entry in declared for name in getattr(entry, field)}, node)
        for field in UnitAccess.__struct_fields__
    }
    apps = frozenset(app for app, _ in releases)
    return EdgeGrant(**resources, apps=apps, releases=frozenset(releases), units=frozenset(units))


def _releases_in_use(cluster: Cluster, app: str) -> Iterator[int]:
    state, desired = cluster.apps.get(app, ClusterApp()), cluster.wanted.get(app)
    yield state.current
    if state.rollout is not None:
        yield from (state.rollout.old, state.rollout.new)
    if desired is not None and desired.request != state.taken:
        yield desired.release


def _resolved(names: Iterable[str], node: Node) -> tuple[str, ...]:
    def value(variable: re.Match[str]) -> str:
        return node.name if variable[1] is None else node.labels.get(variable[1], variable[0])

    return tuple(sorted(filter(_PLAIN_NAME.fullmatch, {NODE_VARIABLE.sub(value, name) for name in names})))
