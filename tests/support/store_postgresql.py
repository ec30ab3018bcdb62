"""The PostgreSQL implementation of `support.store.Engines`.

The tests of a process share one server and database, which is emptied for each test. Like most databases, it uses an
English collation rather than byte order.
"""

import itertools
import subprocess
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, closing, contextmanager

import psycopg
import pytest

from headworks.store import Store
from headworks.store.postgresql.engine import Postgresql, PostgresqlOptions
from support.pgbouncer import pgbouncer
from support.postgresql import USER, Server, postgresql, program
from support.store import LEASE_TTL_S_MIN

CREATE = "CREATE DATABASE {} TEMPLATE template0 ENCODING 'UTF8' LOCALE_PROVIDER icu ICU_LOCALE 'en' LOCALE 'C'"
EMPTY = """
DO $$ BEGIN IF to_regclass('headworks.meta') IS NOT NULL THEN
  TRUNCATE headworks.entry, headworks.history, headworks.lease;
  UPDATE headworks.meta SET store_id = gen_random_uuid(), epoch = 1, rev = 0, compact_rev = 0;
END IF; END $$
"""
_numbers = itertools.count(1)


class PostgresqlEngines:
    """`port`: where clients connect, which may be that of PgBouncer."""

    def __init__(self, server: Server, database: str, port: int | None = None) -> None:
        self.server = server
        self.port = port or server.port
        self.database = database
        self.execute(EMPTY)

    def url(self, database: str = "") -> str:
        return f"postgresql://{USER}@127.0.0.1:{self.port}/{database or self.database}"

    def execute(self, statement: str, database: str = "") -> list[tuple[object, ...]]:
        """Query the server directly."""
        url = f"postgresql://{USER}@127.0.0.1:{self.server.port}/{database or self.database}"
        with closing(psycopg.connect(url, autocommit=True)) as connection:
            cursor = connection.execute(statement.encode())
            return cursor.fetchall() if cursor.description else []

    @asynccontextmanager
    async def open(self, database: str = "", **options: object) -> AsyncIterator[Store]:
        options.setdefault("lease_ttl_s_min", LEASE_TTL_S_MIN)
        store = Store(await Postgresql.open(lambda: self.url(database), PostgresqlOptions(**options)))  # type: ignore[arg-type]
        try:
            yield store
        finally:
            await store.close()

    def load(self, script: bytes, database: str = "") -> None:
        """Run a script, such as a `dump`, in one transaction."""
        command = (program("psql"), "-qX1", "-v", "ON_ERROR_STOP=1", "-h", "127.0.0.1", "-p", str(self.server.port))
        subprocess.run((*command, "-U", USER, database or self.database), input=script, check=True, capture_output=True)

    def dump(self) -> bytes:
        """A backup."""
        command = (
            program("pg_dump"),
            "--schema=headworks",
            "-h",
            "127.0.0.1",
            "-p",
            str(self.server.port),
            "-U",
            USER,
            self.database,
        )
        return subprocess.run(command, check=True, capture_output=True).stdout

    @contextmanager
    def another_database(self) -> Iterator[str]:
        """Create an empty database."""
        name = f"store{next(_numbers)}"
        self.execute(CREATE.format(name))
        try:
            yield name
        finally:
            self.execute(f"DROP DATABASE {name} WITH (FORCE)")

    @asynccontextmanager
    async def open_restored(self, of: Store) -> AsyncIterator[Store]:
        with self.another_database() as name:
            self.load(self.dump(), name)
            async with self.open(name) as store:
                yield store


@pytest.fixture(scope="session")
def postgresql_server() -> Iterator[tuple[Server, str]]:
    """A server, and a database for stores."""
    with postgresql() as server:
        with closing(psycopg.connect(server.url("postgres"), autocommit=True)) as connection:
            connection.execute(CREATE.format("store").encode())
        yield server, "store"


@pytest.fixture
def postgresql_engines(postgresql_server: tuple[Server, str]) -> PostgresqlEngines:
    return PostgresqlEngines(*postgresql_server)


@pytest.fixture(scope="session")
def pgbouncer_port(postgresql_server: tuple[Server, str]) -> Iterator[int]:
    with pgbouncer(postgresql_server[0].port) as pool:
        yield pool.port


@pytest.fixture
def pgbouncer_engines(postgresql_server: tuple[Server, str], pgbouncer_port: int) -> PostgresqlEngines:
    return PostgresqlEngines(*postgresql_server, pgbouncer_port)
