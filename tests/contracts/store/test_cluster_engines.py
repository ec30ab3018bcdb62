"""Opens the cluster store by its address, on a real server."""

import asyncio
import os
from functools import partial
from pathlib import Path

import pytest

from headworks.config.secrets import with_secrets
from headworks.errors import Denied, Error, Refused, Unavailable
from headworks.store import open_cluster
from headworks.store.postgresql.connections import name_of, parse_address
from support.store import asynchronous
from support.store_postgresql import PostgresqlEngines

PASSWORD = "p@ss/w:rd?%25"
REFERENCE = "postgresql://guarded:${secret:db}@127.0.0.1"


@pytest.mark.parametrize("address", ["mysql://me:hidden@db/x", "host=db password=hidden", "", "/srv/hidden"])
@asynchronous
async def test_unsupported_store_addresses_are_refused(address: str) -> None:
    with pytest.raises(Refused, match=r"cannot use .* for the cluster store") as refused:
        await open_cluster(address, "/headworks/plant")
    assert "hidden" not in str(refused.value)


def test_error_messages_show_only_the_server_of_an_address() -> None:
    assert (
        name_of(parse_address("postgresql://me:hidden@db:6432/plant?password=hidden@too"))
        == "postgresql://db:6432/plant"
    )
    assert name_of(parse_address("postgresql://me@db1,db2:1,[::1]/plant")) == "postgresql://db1,db2:1,::1/plant"
    assert name_of(parse_address("postgresql://me@/plant?host=/run/postgresql")) == "postgresql:///run/postgresql/plant"


@pytest.mark.parametrize("password", ["hid@den", "hid/den", "hid%den", "hid%zzden", "hid:d/en@", "hid?den", "hid#d/en"])
def test_passwords_that_were_not_quoted_stay_secret(password: str) -> None:
    """`${secret:…}` quotes them. PostgreSQL's own messages would show a part."""
    try:
        message = name_of(parse_address(f"postgresql://me:{password}@db/plant"))
    except Refused as refused:
        assert refused.__context__ is None
        message = str(refused)
    assert "hid" not in message
    assert "den" not in message.replace("hidden", "")


def guard(engines: PostgresqlEngines, password: str) -> None:
    """The user `guarded` needs this password."""
    engines.execute("DROP ROLE IF EXISTS guarded")
    engines.execute("CREATE ROLE guarded LOGIN")
    change_password(engines, password)
    rules = engines.server.folder / "data" / "pg_hba.conf"
    if "guarded" not in rules.read_text():
        rules.write_text("host all guarded 127.0.0.1/32 scram-sha-256\n" + rules.read_text())
        engines.execute("SELECT pg_reload_conf()")


def change_password(engines: PostgresqlEngines, password: str) -> None:
    engines.execute(f"SET password_encryption = 'scram-sha-256'; ALTER ROLE guarded PASSWORD '{password}'")


def write_secret(home: Path, text: str) -> None:
    (home / "secrets").mkdir(exist_ok=True)
    secret = home / "secrets" / "db"
    secret.write_text(text + "\n")
    secret.chmod(0o600)


@asynchronous
async def test_a_password_may_change(postgresql_engines: PostgresqlEngines, tmp_path: Path) -> None:
    """The password is read for each connection and appears in no message."""
    engines = postgresql_engines
    guard(engines, PASSWORD)
    read = partial(with_secrets, os.fspath(tmp_path))
    with engines.another_database() as database:
        engines.execute("CREATE SCHEMA headworks AUTHORIZATION guarded", database)
        address = f"{REFERENCE}:{engines.port}/{database}"
        with pytest.raises(Refused, match="cannot expand an address"):
            await open_cluster(address, "/headworks/plant", read)
        write_secret(tmp_path, "wrong-one")
        with pytest.raises(Unavailable, match="password authentication failed") as failed:
            await open_cluster(address, "/headworks/plant", read)
        assert "wrong-one" not in str(failed.value)
        write_secret(tmp_path, PASSWORD)
        store = await open_cluster(address, "/headworks/plant", read)
        try:
            await store.put("/node/a", b"1")
            assert engines.execute("SELECT key FROM headworks.entry", database) == [("/headworks/plant/node/a",)]
            change_password(engines, "another")
            engines.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'guarded'")
            with pytest.raises(Unavailable, match="password authentication failed"):
                await store.get("/node/a")
            write_secret(tmp_path, "another")
            assert (await store.get("/node/a")).value == b"1"
        finally:
            await store.close()


@asynchronous
async def test_missing_privileges_are_reported(postgresql_engines: PostgresqlEngines) -> None:
    guard(postgresql_engines, "guarded")
    with postgresql_engines.another_database() as database:
        address = f"postgresql://guarded:guarded@127.0.0.1:{postgresql_engines.port}/{database}"
        with pytest.raises(Denied, match="permission denied") as denied:
            await open_cluster(address, "/headworks/plant")
        assert "CREATE SCHEMA headworks AUTHORIZATION" in denied.value.hint


@asynchronous
async def test_a_database_that_cannot_hold_the_store_is_refused(postgresql_engines: PostgresqlEngines) -> None:
    engines = postgresql_engines
    with engines.another_database() as database:
        async with engines.open(database):
            pass
        engines.execute("UPDATE headworks.meta SET format = 2", database)
        with pytest.raises(Refused, match="it has format 2, but this version supports format 1"):
            await open_cluster(engines.url(database), "/headworks/plant")
    engines.execute("CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0")
    try:
        with pytest.raises(Error, match="the encoding LATIN1 is not supported"):
            await open_cluster(engines.url("latin"), "/headworks/plant")
    finally:
        engines.execute("DROP DATABASE latin WITH (FORCE)")


@asynchronous
async def test_an_isolation_level_with_stale_reads_is_refused(postgresql_engines: PostgresqlEngines) -> None:
    engines = postgresql_engines
    with engines.another_database() as database:
        engines.execute(f"ALTER DATABASE {database} SET default_transaction_isolation = 'repeatable read'")
        with pytest.raises(Unavailable, match='needs the isolation level "read committed"'):
            await open_cluster(engines.url(database), "/headworks/plant")


@asynchronous
async def test_nodes_can_initialize_the_store_concurrently(postgresql_engines: PostgresqlEngines) -> None:
    """Only one node creates the tables."""
    engines = postgresql_engines
    with engines.another_database() as database:
        stores = await asyncio.gather(*(open_cluster(engines.url(database), f"/node{number}") for number in range(4)))
        tokens = {str((await store.status()).token) for store in stores}
        assert len(tokens) == 1
        for store in stores:
            await store.close()


@pytest.mark.parametrize("function", ["pg_control_system", "pg_current_wal_lsn", "pg_walfile_name"])
@asynchronous
async def test_the_hint_for_a_revoked_function_repairs_it(postgresql_engines: PostgresqlEngines, function: str) -> None:
    engines, role = postgresql_engines, f"without_{function}"
    engines.execute(f"CREATE ROLE {role} LOGIN")
    with engines.another_database() as database:
        engines.execute(f"CREATE SCHEMA headworks AUTHORIZATION {role}", database)
        engines.execute(f"REVOKE EXECUTE ON FUNCTION {function} FROM PUBLIC", database)
        address = f"postgresql://{role}@127.0.0.1:{engines.port}/{database}"
        with pytest.raises(Denied, match=function) as denied:
            await open_cluster(address, "/headworks/plant", str)
        engines.execute(denied.value.hint.partition(": ")[2].replace("the_user", role), database)
        await (await open_cluster(address, "/headworks/plant", str)).close()
