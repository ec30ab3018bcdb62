"""The console's cache of verified tokens: it ends with a revocation, and outlasts an outage of the platform."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
from starlette.requests import Request

from headworks.client import Client
from headworks.console import authentication
from headworks.console.authentication import Visitors
from headworks.console.settings import Settings
from headworks.errors import Denied, Unavailable
from support.cli import Site, site


def request_with(token: str, scheme: str = "Bearer") -> Request:
    return Request({"type": "http", "headers": [(b"authorization", f"{scheme} {token}".encode())]})


async def check_cache(here: Site, patch: pytest.MonkeyPatch) -> None:
    client = Client(here.home)
    visitors = Visitors(client, Settings())
    alice, bob = (
        client.call("POST", "/v1/console/access", {"name": name, "role": role})["secret"]
        for name, role in (("alice", "operator"), ("bob", "viewer"))
    )
    assert (await visitors.authenticate(request_with(alice))).may_change
    assert not (await visitors.authenticate(request_with(bob))).may_change
    with pytest.raises(Denied):
        await visitors.authenticate(request_with(alice, "Basic"))

    client.call("DELETE", "/v1/console/access/alice")
    with pytest.raises(Denied):
        await visitors.authenticate(request_with(alice))
    patch.setattr(authentication, "CHECK_S", 0.01)
    connection = asyncio.create_task(visitors.until_ended(request_with(bob)))
    async with asyncio.timeout(60):
        await visitors.until_ended(request_with(alice))

    here.hw("down").good()
    assert (await visitors.authenticate(request_with(bob))).name == "bob"
    with pytest.raises(Unavailable):
        await visitors.authenticate(request_with(alice))
    await asyncio.wait([unverified := asyncio.create_task(visitors.until_ended(request_with("new")))], timeout=0.5)
    assert unverified.cancel(), "an outage is not a revocation"
    assert connection.cancel(), "a connection with a valid token stays open"


def test_the_login_cache_handles_revocation_and_outages(monkeypatch: pytest.MonkeyPatch) -> None:
    with site() as here, ThreadPoolExecutor() as pool:
        here.up()
        pool.submit(asyncio.run, check_cache(here, monkeypatch)).result()  # Playwright may have a loop in this thread
