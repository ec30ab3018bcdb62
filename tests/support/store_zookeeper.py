"""The ZooKeeper implementation of `support.store.Engines`. Each test has its own tree."""

import itertools
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

import msgspec
import pytest
from kazoo.client import KazooClient

from headworks.store import Store
from headworks.store.zookeeper.engine import Zookeeper, ZookeeperOptions
from headworks.store.zookeeper.log import DIRECTORY, Head
from support.store import LEASE_TTL_S_MIN
from support.zookeeper import Ensemble, zookeeper

_numbers = itertools.count(1)


class ZookeeperEngines:
    """`root`: the znode of this test."""

    def __init__(self, server: Ensemble) -> None:
        self.server = server
        self.root = f"/tests/{next(_numbers)}"

    @asynccontextmanager
    async def open(self, root: str = "", **options: Any) -> AsyncIterator[Store]:
        options.setdefault("lease_ttl_s_min", LEASE_TTL_S_MIN)
        url = self.server.url(root or self.root)
        store = Store(await Zookeeper.open(lambda: url, ZookeeperOptions(**options)))
        try:
            yield store
        finally:
            await store.close()

    @contextmanager
    def client(self) -> Iterator[Any]:
        """An ordinary client."""
        client = KazooClient(self.server.url().removeprefix("zookeeper://"))
        client.start()
        try:
            yield client
        finally:
            client.stop()
            client.close()

    @asynccontextmanager
    async def open_restored(self, of: Store) -> AsyncIterator[Store]:
        """A copy of all znodes that an operator has marked as restored."""
        root = f"/tests/{next(_numbers)}"
        with self.client() as client:
            _copy(client, self.root, root)
            path = f"{root}/{DIRECTORY}/head"
            head = msgspec.json.decode(client.get(path)[0], type=Head)
            client.set(path, msgspec.json.encode(msgspec.structs.replace(head, epoch=head.epoch + 1)))
        async with self.open(root) as store:
            yield store


def _copy(client: Any, old: str, new: str) -> None:
    data, stat = client.get(old)
    if not stat.ephemeralOwner:
        client.create(new, data, makepath=True)
        for name in client.get_children(old):
            _copy(client, f"{old}/{name}", f"{new}/{name}")


@pytest.fixture(scope="session")
def zookeeper_server() -> Iterator[Ensemble]:
    with zookeeper() as server:
        yield server


@pytest.fixture
def zookeeper_engines(zookeeper_server: Ensemble) -> ZookeeperEngines:
    return ZookeeperEngines(zookeeper_server)
