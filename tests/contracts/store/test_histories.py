"""Checks the histories of concurrent clients on every engine, and that the checks catch every mutant engine."""

import pytest

from headworks.store import Store
from headworks.store.sqlite.engine import Options, Sqlite
from support import store_workload
from support.store import LEASE_TTL_S_MIN, Engines, asynchronous, history, quick_folder
from support.store_history import check
from support.store_mutants import MUTANTS, Mutant, Through, lying


@pytest.mark.parametrize("workload", ["transact", "hold", "lead"])
@asynchronous
async def test_client_histories_are_consistent(engines: Engines, workload: str) -> None:
    async with engines.open() as store:
        seen = await getattr(store_workload, workload)(store)
        assert check(seen, await history(store)) == []
        assert any((seen.calls, seen.leases, seen.terms))


@pytest.mark.parametrize("mutant", MUTANTS)
@asynchronous
async def test_the_checker_detects_every_faulty_engine(mutant: type[Mutant]) -> None:
    """Afterwards, a correct engine reads the log that the faulty engine left."""
    with quick_folder() as folder:
        engine = await lying(mutant, Sqlite).open(folder, Options(lease_ttl_s_min=LEASE_TTL_S_MIN))
        store = Store(engine)
        workload = getattr(store_workload, mutant.workload)
        seen = await (workload(store, patience_s=3.0) if mutant.workload == "transact" else workload(store))
        await store.close()
        honest = Store(await Sqlite.open(folder))
        violations = check(seen, await history(honest))
        await honest.close()
    assert violations, f"{mutant.__name__} got through"


@pytest.mark.slow
@pytest.mark.parametrize("engines", ["remote", "pgbouncer", "etcd", "zookeeper"], indirect=True)
@pytest.mark.parametrize("mutant", MUTANTS)
@asynchronous
async def test_the_checker_detects_every_fault_on_cluster_engines(engines: Engines, mutant: type[Mutant]) -> None:
    async with engines.open() as honest:
        store, workload = Store(lying(mutant, Through)(honest.engine)), getattr(store_workload, mutant.workload)
        seen = await (workload(store, patience_s=3.0) if mutant.workload == "transact" else workload(store))
        assert check(seen, await history(honest)), f"{mutant.__name__} got through"
