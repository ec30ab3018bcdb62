"""Recovers a hosted cluster store that has lost its majority, by restoring a snapshot into this node's embedded store.

The snapshot is the dump that `hw restore` has left, or else a new dump of this node's member. Called by
`system/api/cluster/nodes.py`.
"""

import asyncio
import tempfile

import msgspec

from headworks.config.hosted_store import hosting_service
from headworks.errors import Conflict, Corrupt, Error, Refused
from headworks.home import Layout
from headworks.host.data_directories import DataDirectory
from headworks.model.state import State
from headworks.store.move import restore
from headworks.store.move_state import StoreEndpoint
from headworks.store.prefixed import PrefixedEngine
from headworks.store.snapshot import StoreSnapshot
from headworks.system.cluster.store.cluster_store import LOCAL_PREFIX, REQUEST_TIMEOUT_S, ClusterStore
from headworks.system.cluster.store.store_location import StoreNotice
from headworks.system.cluster.store.store_move import is_available, switch_nodes
from headworks.system.runs.data_hooks import published_installation, run_unit_hook

SWITCH_S = 120.0  # requests to the lost ensemble have to time out first
FAILED = "cannot recover the cluster store"
ELSEWHERE = "run the command on a surviving member, or restore a member's backup first; nothing was changed"


async def recover_store(shared: ClusterStore, state: State, servers: list[str]) -> None:
    """Make this node the first node. `servers` are the other nodes, none of which may have a working store."""
    async with shared.moving:
        lost = shared.place
        if not (service := hosting_service(lost.address)):
            is_here = not lost.address and lost.node == shared.identity.name
            hint = "the store is on this node and needs no recovery" if is_here else f"start or restore {lost}"
            raise Refused(f"{FAILED}: it is not hosted by `hw store host`", hint=hint)
        await _check_lost(shared, lost, servers)
        copy = (await _snapshot(shared, state, service)).find(shared.known.store_id)
        if copy is None:
            raise Refused(f"{FAILED}: this node's member has no complete copy", hint=ELSEWHERE)
        await _check_lost(shared, lost, servers)
        origin, entries = copy
        endpoint = StoreEndpoint(lost.number + 1, node=shared.identity.name)
        await restore(PrefixedEngine(shared.own.engine, LOCAL_PREFIX), entries, origin, endpoint)
        notice = StoreNotice(endpoint, node_address=shared.identity.address)
        await shared.take(notice, SWITCH_S)
        await switch_nodes(shared, notice)


async def _check_lost(shared: ClusterStore, lost: StoreEndpoint, servers: list[str]) -> None:
    responses = asyncio.gather(*(shared.ask(name, "GET", None, REQUEST_TIMEOUT_S) for name in servers))
    notices, is_up = await asyncio.gather(responses, is_available(shared))
    hint = "replace a lost member with `hw store host`; nothing was changed"
    if is_up or shared.place != lost:
        raise Conflict(f"{FAILED}: it is available", hint=hint)
    for name, notice in zip(servers, notices, strict=True):
        if notice is not None and (notice.place.number > lost.number or notice.routes):  # sent only by its users
            raise Conflict(f"{FAILED}: it is available on {name}", hint=hint)


async def _snapshot(shared: ClusterStore, state: State, service: str) -> StoreSnapshot:
    unit = state.unit(f"main/{service}")
    if state.spec is None or unit is None or unit.data is None:
        raise Refused(f"{FAILED}: this node is not a member of {service}", hint=ELSEWHERE)
    if (restored := DataDirectory(shared.home, unit).dump).exists():
        content = await asyncio.to_thread(restored.read_bytes)
    else:
        with tempfile.TemporaryFile(dir=shared.home / Layout.SYSTEM_FOLDER) as dump:
            installation, run = published_installation(shared.home), f"{unit.full_name}#0"
            if problem := await run_unit_hook("dump", installation, state.spec, unit, run, dump=dump):
                raise Error(f"{FAILED}: {problem}", hint=ELSEWHERE)
            dump.seek(0)
            content = await asyncio.to_thread(dump.read)
    try:
        return msgspec.json.decode(content, type=StoreSnapshot)
    except msgspec.DecodeError as error:
        raise Corrupt(f"{FAILED}: its snapshot is invalid ({error})", hint=ELSEWHERE) from None
