"""Checks client histories while etcd members are killed or suspended, and that mutant engines are still caught."""

import asyncio
import signal
from collections.abc import Iterator

import pytest

from headworks.errors import Unavailable
from headworks.store import NotExists, Put, Store, TxnResult
from headworks.store.errors import Unknown
from headworks.store.etcd.engine import Etcd
from headworks.store.types import Txn
from support import store_workload
from support.etcd import Cluster, etcd_cluster
from support.sizes import size
from support.store import asynchronous, history
from support.store_etcd import opened
from support.store_history import check
from support.store_mutants import MUTANTS, Mutant, lying

KILLS = size("ETCD_KILLS", 3)
LIARS = [mutant for mutant in MUTANTS if mutant.workload == "transact"][:: 1 if KILLS > 3 else 6]


@pytest.fixture(scope="module")
def three() -> Iterator[Cluster]:
    with etcd_cluster(3) as cluster:
        yield cluster


class Impatient(Etcd):
    """Times out writes after a second; etcd takes six to report that the leader was killed."""

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        return await super().txn(txn, min(timeout_s, 1.0))


async def busy_while_killed(cluster: Cluster, turn: int, liar: type[Mutant] | None = None) -> list[str]:
    """Return the violations in the client histories while their member is killed."""
    at = turn % len(cluster.members)
    address = cluster.address(f"{liar.__name__ if liar else 'honest'}{turn}", first=at)
    honest = Store(await Impatient.open(lambda: address))
    store = Store(await lying(liar, Impatient).open(lambda: address)) if liar else honest
    begin = (await honest.status()).rev
    working = asyncio.create_task(store_workload.transact(store, patience_s=3.0 if liar else 60.0))
    while (await honest.status()).rev < begin + 20 + turn % 50 and not working.done():
        await asyncio.sleep(0)
    cluster.members[at].kill()
    seen = await working
    violations = check(seen, await history(honest))
    await store.close()
    await honest.close()
    await asyncio.to_thread(cluster.start)
    assert any(call.outcome == "ok" and call.asked_at > seen.calls[0].answered_at for call in seen.calls)
    return violations


@asynchronous
async def test_histories_stay_consistent_while_members_crash(three: Cluster) -> None:
    for turn in range(KILLS):
        assert await busy_while_killed(three, turn) == []


@pytest.mark.slow
@pytest.mark.parametrize("liar", LIARS)
@asynchronous
async def test_faulty_engines_are_detected_while_members_crash(three: Cluster, liar: type[Mutant]) -> None:
    assert await busy_while_killed(three, LIARS.index(liar), liar), f"{liar.__name__} got through"


@pytest.mark.slow
@asynchronous
async def test_a_write_to_a_hung_member_is_indeterminate_and_the_next_fails_over(three: Cluster) -> None:
    async with opened(three.address("plant")) as store:
        await store.put("/a", b"1")
        three.members[0].signal(signal.SIGSTOP)
        with pytest.raises(Unknown):
            await store.txn((), [Put("/a", b"2")], timeout_s=0.3)
        assert (await store.get("/a")).value in (b"1", b"2")
        assert (await store.txn((), [Put("/b", b"3")], timeout_s=20.0)).ok
        three.members[0].signal(signal.SIGCONT)  # it may do the first write now
        assert (await store.get("/b")).value == b"3"


@pytest.mark.slow
@asynchronous
async def test_a_member_without_quorum_decides_no_comparison(three: Cluster) -> None:
    """etcd serves a transaction without operations from the member's local state, which may be stale."""
    async with opened(f"etcd://127.0.0.1:{three.members[0].port}/alone") as store:
        assert (await store.txn([NotExists("/a")], timeout_s=30.0)).ok
        try:
            for member in three.members[1:]:
                member.signal(signal.SIGSTOP)
            with pytest.raises(Unavailable):
                await store.txn([NotExists("/a")], timeout_s=0.3)
        finally:
            for member in three.members[1:]:
                member.signal(signal.SIGCONT)
