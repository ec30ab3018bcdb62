"""A stage ends its predecessor's session when its login assumes another role, as those of `service:db` do."""

from contextlib import closing

import pytest

from headworks.connectors.postgresql.runtime.database import PostgresqlDatabase
from headworks.errors import Error
from support.postgresql import postgresql


def test_a_stale_session_is_terminated() -> None:
    with postgresql() as server:
        server.ask("create role shop; create role writer login in role shop; alter role writer set role = shop")
        url = f"postgresql://writer@127.0.0.1:{server.port}/postgres"
        with closing(PostgresqlDatabase(url)) as stale, closing(PostgresqlDatabase(url)) as successor:
            stale.connect()
            stale.lock("main.copy", [0])
            successor.connect()
            successor.lock("main.copy", [0], take_over=True)
            assert successor.select("select current_user") == [("shop",)]
            with pytest.raises(Error):
                stale.commit()
