"""Migrates the cluster store to a server or into this node's local store. The copy is made by `store/move.py`.

All live servers first test the new location, so that none is left behind. They also receive the passwords and the CA
key: with an external store there is no first node, and any server can admit nodes. Nodes that are down catch up when
they return.

Used by `system/api/cluster/nodes.py`, and by `membership.py` when platform.yaml configures another location.
"""

import asyncio
import secrets
from contextlib import suppress
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.config.hosted_store import generation, hosting_service
from headworks.config.store_address import EMBEDDED, address_problems, missing_client
from headworks.errors import Conflict, Error, Refused, Unavailable
from headworks.home import Layout
from headworks.host.failpoints import failpoint
from headworks.host.process_log import log
from headworks.nodes import nginx
from headworks.nodes.calls import STORE_PATH, call
from headworks.nodes.identity import Peer, require_server
from headworks.nodes.invitation import Invitation
from headworks.store.engine import Engine
from headworks.store.move import Journey, move, rename
from headworks.store.move_state import StoreEndpoint, StoreState, state_of
from headworks.store.prefixed import PrefixedEngine
from headworks.system.cluster.store.cluster_store import LOCAL_PREFIX, ClusterStore, open_server
from headworks.system.cluster.store.store_location import StoreNotice, referenced_secrets
from headworks.system.cluster.store.store_routes import to_other_machines
lazy from headworks.migrations.specs import current_address

CHECK_S = 20.0  # for a node to test the new location
CONNECT_TIMEOUT_S = 5.0  # for this node to reach the current location after a start
SWITCH_S = 15.0  # for a node to switch
CUT_OFF = StoreEndpoint(-1)  # the response of a node that cannot use the current location


async def move_store(shared: ClusterStore, address: str, *, replacing: bool = False, force: bool = False) -> None:
    """Move the cluster store to an address, or with `embedded` into this node's local store.

    Returns once the live nodes have switched. Errors state whether the store has moved. `replacing` overwrites another
    platform's store there; `force` proceeds even if a live node cannot be reached for the test.
    """
    require_server(shared.identity, "move the cluster store")
    check_address(address)
    async with shared.moving:
        await _move_store(shared, address, replacing=replacing, force=force)


async def _move_store(shared: ClusterStore, address: str, *, replacing: bool, force: bool) -> None:
    with suppress(Error):  # it may be unavailable, or have moved before this process started
        await shared.follower.arrived(shared.place, CONNECT_TIMEOUT_S)
    identity, old = shared.identity, shared.place
    if address == (current_address(old.address) or (EMBEDDED if old.node == identity.name else "")):
        return
    number = generation(hosting_service(address)) or old.number + 1
    if number <= old.number:
        message = f"cannot move the cluster store to {hosting_service(address)}: a later move has superseded it"
        raise Conflict(message, hint="run `hw store host` again")
    new = StoreEndpoint(number, address) if address != EMBEDDED else StoreEndpoint(number, node=identity.name)
    store_move = Journey(secrets.token_hex(8), old, new, identity.name, replacing)
    passwords = {**shared.known.secrets, **referenced_secrets(shared.home, address)}
    notice = StoreNotice(new, passwords, store_move.id, identity.address if new.node else "", shared.authority_key())
    engine = (
        PrefixedEngine(shared.own.engine, LOCAL_PREFIX) if new.node else await shared.open_server(address, passwords)
    )
    try:
        notice, users = await _check_on_servers(shared, notice, force=force)
        notice = await _transfer(shared, engine, store_move, notice, users)
    finally:
        with suppress(Error):
            await engine.close()
    await switch_nodes(shared, notice)


async def switch_nodes(shared: ClusterStore, notice: StoreNotice) -> None:
    """Switch this node to a new location, then the others that are up."""
    await shared.take(notice, SWITCH_S)
    await asyncio.gather(*(_notify(shared, name, notice) for name in shared.live_peers()))


def check_address(address: str) -> None:
    """Raise Refused if the address is invalid or its client library is not installed."""
    problem = next(address_problems(address), None) or missing_client(address)
    if problem:
        raise Refused(f"cannot move the cluster store: {problem[0]}", hint=f"{problem[1]}; nothing was changed")


async def _check_on_servers(shared: ClusterStore, notice: StoreNotice, *, force: bool) -> tuple[StoreNotice, list[str]]:
    """Have all live servers test the new location. Returns the notice, with the CA key if any of them has it, and the
    servers that can use the current location.
    """
    names = shared.live_peers()
    results = await asyncio.gather(*(_check(shared, name, notice) for name in names))
    responses = {name: response for name, response in zip(names, results, strict=True) if response is not None}
    unchecked = ", ".join(name for name in shared.live_peers() if name in names and name not in responses)
    if unchecked and not force and await is_available(shared):  # during an outage, nodes that seem up may be lost
        raise Refused(
            f"cannot move the cluster store to {notice.place}: {unchecked} could not be reached to test the new "
            "address",
            hint=f"make sure that {unchecked} can connect to it, then use `hw store move ADDRESS --force`; "
            "nothing was changed",
            code="node_unchecked",
        )
    key = next(filter(None, (notice.authority_key, *(response.authority_key for response in responses.values()))), "")
    users = [name for name, response in responses.items() if response.place != CUT_OFF]
    notice = replace(notice, authority_key=key)
    shared.learn(notice)  # before the node that has the key can be lost
    return notice, users


async def _check(shared: ClusterStore, name: str, notice: StoreNotice) -> StoreNotice | None:
    """None for a node that cannot be reached."""
    try:
        return await shared.ask(name, "POST", notice, CHECK_S, "?check=1")
    except Error as error:
        message = (
            f"cannot move the cluster store to {notice.place}: the connection test failed on {name} ({error.message})"
        )
        raise Refused(message, hint=f"{error.hint or f'fix the problem on {name}'}; nothing was changed") from error


async def _transfer(
    shared: ClusterStore, engine: Engine, store_move: Journey, notice: StoreNotice, users: list[str]
) -> StoreNotice:
    """Copy the store, or only change its address. Returns the notice for the other nodes."""
    old = await _open_current(shared, store_move.old)
    try:
        if old is not None and await move(old, engine, store_move, failpoint(shared.home / Layout.SYSTEM_FOLDER)):
            return notice
    finally:
        if old is not None:
            with suppress(Error):
                await old.close()
    state = await state_of(engine)
    if old is None:
        _check_take_over(shared, store_move.new, state, users)
    endpoint = replace(store_move.new, number=1 + max(store_move.old.number, state.number))
    await rename(engine, endpoint)
    return replace(notice, place=endpoint, move="")


async def _open_current(shared: ClusterStore, endpoint: StoreEndpoint) -> Engine | None:
    """Open the store at its current location; None if it is unavailable."""
    engine = None
    try:
        engine = await shared.open_at(endpoint)
        await state_of(engine)
        return engine
    except Unavailable:
        if engine is not None:
            await engine.close()
        return None


def _check_take_over(shared: ClusterStore, new: StoreEndpoint, state: StoreState, users: list[str]) -> None:
    """Check that the new location can be used without copying, because the current one is unavailable. It must already
    hold this store: the same server under another address, a restored backup, or a complete copy.
    """
    message = f"cannot move the cluster store: {shared.place} is unreachable"
    if users:
        raise Unavailable(
            f"{message} from this node, but reachable from {users[0]}",
            hint="run the command on that node; nothing was changed",
        )
    if state.origin is None or state.origin.store_id != shared.known.store_id:
        hint = f"start {shared.place}, or restore a backup of it at {new}; nothing was changed"
        raise Unavailable(f"{message}, and {new} has no copy of the store", hint=hint)


async def _notify(shared: ClusterStore, name: str, notice: StoreNotice) -> None:
    """Have another node switch at once, rather than when it notices the move."""
    try:
        await shared.ask(name, "POST", notice, SWITCH_S)
    except Error as error:
        log(f"{name} has not switched to the cluster store at {notice.place} yet: {error.message}")


async def probe_location(shared: ClusterStore, notice: StoreNotice) -> StoreNotice:
    """Test a new location on another node's request. Raises an error if this node cannot use it."""
    if notice.place.address:
        check_address(current_address(notice.place.address))
        engine = await shared.open_server(notice.place.address, notice.secrets)
        try:
            await state_of(engine)
        finally:
            await engine.close()
    else:
        peer = Peer(notice.place.node, notice.node_address)
        await asyncio.to_thread(lambda: call(shared.identity, peer, "GET", STORE_PATH))
    return StoreNotice(shared.place if await is_available(shared) else CUT_OFF, authority_key=shared.authority_key())


async def is_available(shared: ClusterStore) -> bool:
    """Whether this node can use the store at its current location."""
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            await state_of(shared.follower.engine)
            return True
    except Error, TimeoutError:
        return False


async def store_of_invitation(invitation: Invitation, response: dict[str, Any]) -> StoreNotice:
    """Read the store's location from the response to a join check. Raises an error if this machine cannot use it."""
    if (encoded := response.get("store")) is None:  # withheld from an edge node
        return StoreNotice(StoreEndpoint(node=invitation.node), node_address=invitation.address)
    notice = msgspec.convert(encoded, StoreNotice)
    if notice.place.address:
        try:
            check_address(current_address(notice.place.address))
            if to_other_machines(notice.routes):  # reachable only by members
                await asyncio.to_thread(nginx.program)
            else:
                engine = await open_server(invitation.platform, notice.place.address, lambda: notice.secrets)
                await engine.close()
        except Error as error:
            message = f"cannot join {invitation.platform}: this machine cannot use the cluster store ({error.message})"
            raise Refused(message, hint=error.hint or "nothing was changed") from error
    return notice
