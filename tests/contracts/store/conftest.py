"""Every test in this directory runs on every engine.

Each server-backed engine is a fixture with the methods of `support.store.Engines`. On all engines, revisions increase,
though not always by one, and transactions stay within `store.limits`.
"""

from collections.abc import Iterator

import pytest

from headworks.store import watches
from support.store import Engines, quick_folder
from support.store_etcd import etcd_engines, etcd_server  # noqa: F401
from support.store_postgresql import (  # noqa: F401
    pgbouncer_engines,
    pgbouncer_port,
    postgresql_engines,
    postgresql_server,
)
from support.store_zookeeper import zookeeper_engines, zookeeper_server  # noqa: F401

FOLDERS = ("memory", "embedded", "below", "remote", "moved")  # these need no server
SERVERS = {  # the kind of engine, and the fixture that opens it
    "etcd": "etcd_engines",
    "pgbouncer": "pgbouncer_engines",
    "postgresql": "postgresql_engines",
    "zookeeper": "zookeeper_engines",
}
SLOW_ENGINES = ("moved", "postgresql")  # the gate tests store faults without PgBouncer


@pytest.fixture(autouse=True)
def frequent_bookmarks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Speed up tests that wait for a bookmark. The contract allows any frequency."""
    monkeypatch.setattr(watches, "BOOKMARK_EVERY_S", 0.3)


@pytest.fixture(
    params=[pytest.param(kind, marks=pytest.mark.slow if kind in SLOW_ENGINES else ()) for kind in (*FOLDERS, *SERVERS)]
)
def engines(request: pytest.FixtureRequest) -> Iterator[Engines]:
    if request.param in FOLDERS:
        with quick_folder() as folder:
            yield Engines(request.param, folder)
    else:
        yield request.getfixturevalue(SERVERS[request.param])
