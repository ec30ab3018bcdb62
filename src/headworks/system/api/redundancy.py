"""Collects this node's facts for `model/fault_tolerance.py`, without contacting other nodes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from headworks.home import Layout
from headworks.model.fault_tolerance import Redundancy, SingleCopy
from headworks.names import short
from headworks.system.api.context import ApiContext


def redundancy_of(context: ApiContext) -> Redundancy | None:
    """Returns None on a standalone platform."""
    catalog, broker, node = context.replicas, context.broker, context.nodes.joined
    if node is None:
        return None
    copies = sorted(set(_single_copies(context, catalog.node)))
    if node.identity.edge:
        return Redundancy([], [], copies, [], [])
    essential, unverified, store, topics = [], [], node.cluster_store, broker.topic_place
    if not store.place.address:
        essential.append(SingleCopy("store", "", store.place.node))
    elif not _is_hosted(context, store.place.address):
        if len(hosts := {route.node for route in store.known.routes}) == 1:
            essential.append(SingleCopy("store", "", hosts.pop()))
        else:
            unverified.append("the external store")
    if broker.external:
        if not _is_hosted(context, broker.engine):
            unverified.append("the external Kafka cluster")
    elif topics.node and not topics.kafka and (topics.is_needed or SingleCopy("topics", "", topics.node) in copies):
        essential.append(SingleCopy("topics", "", topics.node))
    services = list(catalog.health({catalog.node: catalog.knowledge()}).values())
    return Redundancy([catalog.node, *catalog.servers], services, copies, essential, unverified, bool(store.trouble()))


def _is_hosted(context: ApiContext, address: str) -> bool:
    ports = set(map(int, re.findall(r"127\.0\.0\.1:(\d{1,5})", address)))
    return any(ports & item.ports for item in context.replicas.current().values() if not item.removed)


def _single_copies(context: ApiContext, node: str) -> Iterator[SingleCopy]:
    if not context.broker.is_remote and any(Path(context.home, Layout.TOPICS).glob("[!_]*-0")):
        yield SingleCopy("topics", "", node)
    yield from (SingleCopy("topic", name, "") for name in context.topics.single_copies)
    spec = context.controller.state.spec
    for unit in spec.units.values() if spec is not None else ():
        if unit.here != () and not unit.replica_of:
            if unit.data is not None:
                yield SingleCopy("data", short(unit.full_name), node)
            yield from (SingleCopy("volume", short(volume.name), node) for volume in unit.volumes if not volume.unit)
