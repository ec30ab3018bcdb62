"""How the first node admits other nodes, with the embedded store."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
import pytest

from headworks.errors import Conflict, Denied, Refused
from headworks.nodes import certificates
from headworks.nodes.identity import Identity, KeyFiles, save
from headworks.nodes.invitation import VALID_S
from headworks.store import Store, open_store
from headworks.store.types import KeepAlive, Revoke
from headworks.system.cluster.admission import INVITATIONS, Invited, NewNode, add_node, invite
from headworks.system.cluster.members import NODES, Member, joining_key, node_key

ADDRESS = "127.0.0.1:7443"


def on_first_node(home: Path, test: Callable[[Identity, Store], Awaitable[None]]) -> None:
    """Run a test with the identity and the store of a first node."""
    new = certificates.first("plant", "first")
    keys = KeyFiles(new["certificate"], new["key"], new["authority"], new["authority_key"])
    identity = save(home, Identity("first", "plant", ADDRESS, ADDRESS, "first", ADDRESS, new["serial"]), keys)

    async def run() -> None:
        store = await open_store(home / "store")
        try:
            await test(identity, store)
        finally:
            await store.close()

    asyncio.run(run())


def test_a_join_token_admits_only_one_of_two_machines(tmp_path: Path) -> None:
    async def test(identity: Identity, store: Store) -> None:
        token = (await invite(identity, store, "ann")).token.hex()
        requests = [NewNode(token, name, certificates.request(name)["request"], ADDRESS) for name in ("a", "b")]
        results = await asyncio.gather(
            *(add_node(identity, store, element) for element in requests), return_exceptions=True
        )
        refused = [element for element in results if isinstance(element, Denied)]
        assert len(refused) == 1 and "was already used" in refused[0].message
        (entry,) = (await store.list(NODES)).entries
        assert msgspec.json.decode(entry.value, type=Member).by == "ann"
        assert not (await store.list(INVITATIONS)).entries

    on_first_node(tmp_path, test)


def test_an_inquiry_does_not_consume_the_join_token(tmp_path: Path) -> None:
    async def test(identity: Identity, store: Store) -> None:
        token = (await invite(identity, store, "ann")).token.hex()
        assert not (await add_node(identity, store, NewNode(token, "a", check=True))).certificate
        await store.put(node_key("b"), b"{}")
        for name, kind in (("b", Conflict), ("B", Refused)):
            with pytest.raises(kind):
                await add_node(identity, store, NewNode(token, name, check=True))
        with pytest.raises(Refused, match="cannot sign the certificate request"):
            await add_node(identity, store, NewNode(token, "a", "none", ADDRESS))
        assert len((await store.list(INVITATIONS)).entries) == 1

    on_first_node(tmp_path, test)


def test_a_join_token_lasts_an_hour_despite_clock_steps(tmp_path: Path) -> None:
    async def test(identity: Identity, store: Store) -> None:
        token = (await invite(identity, store, "ann")).token.hex()
        (entry,) = (await store.list(INVITATIONS)).entries
        assert token not in entry.key and msgspec.json.decode(entry.value, type=Invited).by == "ann"
        assert (await store.engine.lease(KeepAlive(entry.lease))).ttl_s == VALID_S
        await store.engine.lease(Revoke(entry.lease))  # as after an hour
        with pytest.raises(Denied, match="is more than an hour old"):
            await add_node(identity, store, NewNode(token, "a", check=True))

    on_first_node(tmp_path, test)


def test_an_interrupted_join_can_reuse_its_token(tmp_path: Path) -> None:
    """The first response was lost: the member exists, but the machine has no certificate."""

    async def test(identity: Identity, store: Store) -> None:
        token = (await invite(identity, store, "ann")).token.hex()
        request = certificates.request("a")["request"]
        join_request = NewNode(token, "a", request, ADDRESS, machine="one")
        lost = await add_node(identity, store, join_request)
        for other in ("two", ""):
            with pytest.raises(Denied, match="was already used"):
                await add_node(identity, store, msgspec.structs.replace(join_request, name="b", machine=other))
        for name in ("a", "b"):  # also with a better name
            again = msgspec.structs.replace(join_request, name=name)
            await add_node(identity, store, msgspec.structs.replace(again, check=True))
            admitted = await add_node(identity, store, again)
            (entry,) = (await store.list(NODES)).entries
            assert entry.key == node_key(name) and admitted.serial != lost.serial
            assert msgspec.json.decode(entry.value, type=Member).serial == admitted.serial
        await store.delete(joining_key("b"))  # it has arrived
        with pytest.raises(Denied, match="was already used"):
            await add_node(identity, store, join_request)

    on_first_node(tmp_path, test)


def test_a_name_conflict_does_not_suggest_removing_the_first_node(tmp_path: Path) -> None:
    async def test(identity: Identity, store: Store) -> None:
        token = (await invite(identity, store, "ann")).token.hex()
        await store.put(node_key("first"), b"{}")
        with pytest.raises(Conflict) as taken:
            await add_node(identity, store, NewNode(token, "first", check=True))
        assert taken.value.hint == "choose another name with --node NAME"

    on_first_node(tmp_path, test)


def test_an_invitation_names_all_addresses_until_one_has_proved_to_work(tmp_path: Path) -> None:
    async def test(identity: Identity, store: Store) -> None:
        assert (await invite(identity, store, "ann")).address == ADDRESS, "a user has named it"
        node_identity = identity._replace(follows=True)
        hosts = (await invite(node_identity, store, "ann")).address.split()
        assert len(hosts) == len({*hosts}) and all(address.endswith(":7443") for address in hosts)
        for name in ("first", "edge"):
            await store.put(node_key(name), b"{}")
        assert (await invite(node_identity, store, "ann")).address == ADDRESS

    on_first_node(tmp_path, test)
