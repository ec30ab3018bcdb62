"""The etcd implementation of `support.store.Engines`. Each test has its own root in a shared cluster."""

import itertools
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from headworks.store import Store
from headworks.store.etcd.engine import Etcd
from support.etcd import Cluster, etcd_cluster

_numbers = itertools.count(1)


@asynccontextmanager
async def opened(address: str) -> AsyncIterator[Store]:
    store = Store(await Etcd.open(lambda: address))
    try:
        yield store
    finally:
        await store.close()


class EtcdEngines:
    """`root` is the key prefix of this test."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.root = f"tests/{next(_numbers)}"

    @asynccontextmanager
    async def open(self) -> AsyncIterator[Store]:
        async with opened(self.cluster.address(self.root)) as store:
            yield store

    @asynccontextmanager
    async def open_restored(self, of: Store) -> AsyncIterator[Store]:
        """A store in another cluster, restored from a snapshot of this one."""
        with tempfile.TemporaryDirectory(prefix="hw-etcd-") as folder:
            snapshot, restored = Path(folder, "snapshot"), Cluster(Path(folder), 1)
            self.cluster.members[0].run("snapshot", "save", str(snapshot))
            restored.members[0].restore(snapshot)
            try:
                restored.start()
                async with opened(restored.address(self.root)) as store:
                    yield store
            finally:
                restored.members[0].kill()


@pytest.fixture(scope="session")
def etcd_server() -> Iterator[Cluster]:
    with etcd_cluster() as cluster:
        yield cluster


@pytest.fixture
def etcd_engines(etcd_server: Cluster) -> EtcdEngines:
    return EtcdEngines(etcd_server)
