"""Which local users a listener admits, with real connections."""

import os
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from headworks.errors import Denied
from headworks.foundation import local_users
from headworks.foundation.local_users import Caller, LocalUsers, listed_users, owner
from headworks.home import Layout
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import State
from headworks.native.socket_owners import owner_of
from headworks.system.access.unit_users import UnitUsersFile
from support.other_users import NOBODY

needs_root = pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")
STRANGER = 54321  # has no account


@contextmanager
def connected(host: str = "127.0.0.1", uid: int | None = None) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yield a client that belongs to this user, and its connection to a dual-stack listener."""
    with (
        socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True) as server,
        socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as client,
    ):
        if uid is not None:
            os.fchown(client.fileno(), uid, -1)
        client.connect((host, server.getsockname()[1]))
        with server.accept()[0] as accepted:
            yield client, accepted


def refusal(home: Path, connection: socket.socket, *allowed: str) -> str:
    """Empty if the client is admitted."""
    try:
        LocalUsers(home, allowed, "allow={}").check(Caller(connection))
    except Denied as error:
        return f"{error.message}; {error.hint}"
    return ""


def by_tables(client: socket.socket) -> int | None:
    return local_users._listed_owner(client.family, client.getpeername()[:2], client.getsockname()[:2])


def own_addresses() -> list[str]:
    """The IPv4 addresses of this machine's interfaces, including loopback."""
    rows = Path("/proc/net/fib_trie").read_text().splitlines()
    return sorted({rows[index - 1].split()[-1] for index, row in enumerate(rows) if "/32 host LOCAL" in row})


@pytest.mark.parametrize("look_up", [owner, by_tables])
@pytest.mark.parametrize(("family", "host"), [(socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1")])
def test_an_exited_peer_is_not_mistaken_for_root(
    family: socket.AddressFamily, host: str, look_up: Callable[[socket.socket], int | None]
) -> None:
    """A server may still read requests that the peer sent before it exited."""
    with socket.create_server((host, 0), family=family) as server, socket.socket(family) as client:
        client.connect(server.getsockname())
        accepted, _ = server.accept()
        with accepted:
            assert look_up(accepted) == os.getuid()
            client.sendall(b"a request")
            client.close()
            assert accepted.recv(100) == b"a request"
            assert accepted.recv(100) == b""  # now the other end is closed
            assert look_up(accepted) is None


def test_the_tables_are_read_if_the_kernel_cannot_be_queried(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError("the module is missing")

    monkeypatch.setattr(local_users, "owner_of", fail)
    with connected("::1") as (_, accepted):
        assert owner(accepted) == os.getuid()


def test_a_peer_is_not_mistaken_for_a_listener_with_its_port() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener, suppress(OSError):
        assert owner_of(socket.AF_INET, listener.getsockname(), ("127.0.0.1", 1)) is None


@needs_root
@pytest.mark.parametrize("host", [*own_addresses(), "::1", "::ffff:127.0.0.1"])
def test_other_users_are_refused_at_every_address_of_this_machine(tmp_path: Path, host: str) -> None:
    with connected(host) as (_, accepted):
        assert not refusal(tmp_path, accepted)
    with connected(host, NOBODY) as (_, accepted):
        assert refusal(tmp_path, accepted, "daemon") == "the local user nobody is not allowed; add allow=nobody"


@pytest.mark.parametrize("host", own_addresses())
@pytest.mark.parametrize("resets", [False, True])
def test_a_client_that_has_closed_is_refused(tmp_path: Path, host: str, resets: bool) -> None:
    with connected(host) as (client, accepted):
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
        client.close()
        assert refusal(tmp_path, accepted).endswith("to admit all local users, add allow=*")
        assert not refusal(tmp_path, accepted, "*")


@pytest.mark.parametrize("address", [("198.51.100.7", 1), ("::ffff:198.51.100.7", 1, 0, 0), ("2001:db8::7", 1, 0, 0)])
def test_the_address_of_another_machine_is_recognized(address: tuple[str | int, ...]) -> None:
    assert not local_users._is_own_address(address)


@needs_root
def test_users_are_allowed_by_name_or_number(tmp_path: Path) -> None:
    with connected(uid=NOBODY) as (_, nobody), connected(uid=STRANGER) as (_, stranger):
        assert not refusal(tmp_path, nobody, *listed_users("no-such-user,nobody"))
        assert not refusal(tmp_path, stranger, str(STRANGER))
        assert refusal(tmp_path, stranger, "nobody").endswith(f"allow={STRANGER}")


@needs_root
def test_the_platforms_user_and_root_are_admitted(tmp_path: Path) -> None:
    os.chown(tmp_path, NOBODY, -1)
    with connected(uid=NOBODY) as (_, nobody), connected() as (_, root):
        assert not refusal(tmp_path, nobody)
        assert not refusal(tmp_path, root)


@needs_root
def test_the_user_of_a_unit_is_admitted_while_it_is_declared(tmp_path: Path) -> None:
    (tmp_path / Layout.RUNTIME).mkdir()
    published = UnitUsersFile(tmp_path)
    with connected(uid=NOBODY) as (_, accepted):
        for uses_topics in (True, False):
            unit = UnitSpec("main", "a", "service", (), "/", user="nobody", uses_topics=uses_topics)
            published.on_commit(State(spec=PlatformSpec("p", {"main/a": unit})), set())
            assert bool(refusal(tmp_path, accepted)) != uses_topics


def test_a_client_of_a_unix_socket_is_identified() -> None:
    client, accepted = socket.socketpair()
    with client, accepted:
        assert (Caller(accepted).is_remote, Caller(accepted).uid) == (False, os.getuid())
