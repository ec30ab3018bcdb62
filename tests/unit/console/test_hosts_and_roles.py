"""The hosts that the console accepts, and the roles of users behind a proxy."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest
from starlette.requests import Request

from headworks.client import Client
from headworks.console.authentication import Visitors
from headworks.console.guard import OwnHosts
from headworks.console.settings import Proxy, Settings
from headworks.errors import Denied
from headworks.foundation.local_users import Caller
from support.console_application import own_connection


@pytest.mark.parametrize(
    ("listens", "host", "is_own"),
    [
        ("127.0.0.1", "localhost:8470", True),
        ("127.0.0.1", "ops.example.com", True),
        ("127.0.0.1", "192.0.2.7:8470", False),
        ("127.0.0.1", "localhost:9000", True),  # forwarded by ssh
        ("127.0.0.1", "localhost.example.com:9000", False),
        ("127.0.0.1", "ops.example.com:443", True),
        ("127.0.0.1", "ops.example.com:8443", False),
        ("127.0.0.1", "", False),
        ("0.0.0.0", "192.0.2.7:8470", True),
        ("0.0.0.0", "192.0.2.7:8471", False),
        ("0.0.0.0", "other.example.com:8470", False),
    ],
)
def test_the_console_recognises_its_own_host_names(listens: str, host: str, is_own: bool) -> None:
    assert (host in OwnHosts(Settings(url="https://ops.example.com/plant-7/"), listens, 8470)) is is_own


@pytest.fixture
def own_state() -> Iterator[dict[str, Caller]]:
    with own_connection() as state:
        yield state


@pytest.mark.parametrize(
    ("user", "groups", "role"),
    [
        ("alice", "", "operator"),
        ("bob", "staff; ops", "operator"),
        ("bob", "staff,devops", "viewer"),
        ("jürgen", "ops", "operator"),
    ],
)
def test_proxy_users_are_viewers_unless_listed(
    tmp_path: Path, user: str, groups: str, role: str, own_state: dict[str, Caller]
) -> None:
    visitors = Visitors(Client(tmp_path), Settings(proxy=Proxy(("127.0.0.1",), operators=("alice", "ops"))))
    headers = [(b"x-forwarded-user", user.encode()), (b"x-forwarded-groups", groups.encode())]
    http = Request({"type": "http", "headers": headers, "client": ("127.0.0.1", 40000), "state": own_state})
    assert asyncio.run(visitors.authenticate(http))[:2] == (user, role)


@pytest.mark.parametrize("client", [("127.0.0.2", 40000), ("::ffff:192.0.2.7", 40000), ("::1", 40000), None])
def test_proxy_headers_from_other_addresses_are_ignored(tmp_path: Path, client: tuple[str, int] | None) -> None:
    visitors = Visitors(Client(tmp_path), Settings(proxy=Proxy(("127.0.0.1",), operators=("alice",))))
    headers = [(b"x-forwarded-user", b"alice"), (b"x-forwarded-for", b"127.0.0.1")]
    with pytest.raises(Denied, match="not logged in"):
        asyncio.run(visitors.authenticate(Request({"type": "http", "headers": headers, "client": client})))


@pytest.mark.parametrize(("named", "seen"), [("127.0.0.1", "::ffff:127.0.0.1"), ("0:0:0:0:0:0:0:1", "::1")])
def test_the_proxy_address_is_matched_in_any_notation(
    tmp_path: Path, named: str, seen: str, own_state: dict[str, Caller]
) -> None:
    visitors = Visitors(Client(tmp_path), Settings(proxy=Proxy((named,))))
    http = Request(
        {
            "type": "http",
            "headers": [(b"x-forwarded-user", "jürgen".encode())],
            "client": (seen, 40000),
            "state": own_state,
        }
    )
    assert asyncio.run(visitors.authenticate(http)).name == "jürgen"
    http = Request(
        {"type": "http", "headers": [(b"x-forwarded-user", b"j\xfcrgen")], "client": (seen, 40000), "state": own_state}
    )
    assert asyncio.run(visitors.authenticate(http)).name == r"j\xfcrgen"


@pytest.mark.parametrize(
    ("url", "host", "path"),
    [
        ("https://Ops.example.com:443/a/", "ops.example.com", "/a"),
        ("http://[::1]:443", "[::1]:443", ""),
        ("https://bücher.example/werk%20s%C3%BCd/", "xn--bcher-kva.example", "/werk süd"),
    ],
)
def test_the_public_address_is_compared_as_browsers_send_it(url: str, host: str, path: str) -> None:
    assert (Settings(url=url).public_host, Settings(url=url).path) == (host, path)
