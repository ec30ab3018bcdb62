"""`use: postgresql` with `pgbouncer: true`."""

import os
import shutil

import psycopg
import pytest

from support.debian_programs import unpacked
from support.ports import free_port
from support.recipes import environment_of, service_site
from support.shipped_recipes import WORKER, assert_confined, back_up, declare, restore


def test_clients_share_connections_and_are_revoked() -> None:
    package = unpacked("pgbouncer", "libc-ares2")
    with service_site() as here:
        for file in (package / "usr/sbin/pgbouncer", *package.glob("usr/lib/*/libcares.so.2")):
            shutil.copy(file, here.root)
        path = [str(here.root), os.defpath]
        env = {"PATH": ":".join(path), "LD_LIBRARY_PATH": str(here.root)}
        base = declare("postgresql", env, pgbouncer=True, pool_port=free_port(), pool_mode="transaction", pool_size=1)
        here.up(base + WORKER)
        assert_confined(here, "server-pool")
        url, worker_url = (environment_of(here, name)["DATABASE_URL"] for name in ("api", "worker"))
        with psycopg.connect(url, autocommit=True) as first, psycopg.connect(url, autocommit=True) as second:
            assert len({client.execute("select pg_backend_pid()").fetchone() for client in (first, second)}) == 1
        with psycopg.connect(worker_url, autocommit=True) as worker:
            worker.execute("create table orders as select 7 as id")
            here.up(base)
            with pytest.raises(psycopg.OperationalError, match=r"authentication failed|no such user"):
                psycopg.connect(worker_url)
        back_up(here)
        restore(here)
        for address in (url, environment_of(here, "api")["DIRECT_DATABASE_URL"]):
            with psycopg.connect(address) as api:
                assert api.execute("table orders").fetchall() == [(7,)]
