"""Who may log in to the SQL endpoint, and for how long. The server runs in this process, against a real API."""

import asyncio
import random
import socket
import ssl
import struct
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import psycopg
import pytest

from headworks import roles
from headworks.errors import Denied
from headworks.historian.endpoint import access, server
from headworks.historian.endpoint.pool import Pool
from headworks.historian.endpoint.protocol import SSL_REQUEST, VERSION_3, message, strings
from headworks.model.specs import SqlSpec
from support.certificates import self_signed
from support.cli import Site, site
from support.sql_endpoint import add_token
from support.waiting import TIMEOUT_S


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as running:
        running.up("")
        yield running


@pytest.fixture(autouse=True)
def _without_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access, "FAILURE_DELAY_S", 0.0)
    monkeypatch.setattr(access, "CHECK_S", 0.01)


@asynccontextmanager
async def serving(here: Site, certificate: str = "") -> AsyncIterator[int]:
    pool = Pool(here.home, here.root / "scratch")
    endpoint = server.Server(here.home, SqlSpec("", certificate, certificate), "UTC", pool)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        task = asyncio.create_task(endpoint.serve(listener))
        yield listener.getsockname()[1]
        task.cancel()
        await asyncio.wait([task])


async def connect(port: int, token: str, sslmode: str = "disable") -> psycopg.AsyncConnection:
    url = f"postgresql://x:{token}@127.0.0.1:{port}/x?sslmode={sslmode}"
    return await psycopg.AsyncConnection.connect(url, autocommit=True)


async def exchange(port: int, data: bytes) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        with suppress(OSError):
            writer.write(data)
            writer.write_eof()
            return await reader.read()
        return b""
    finally:
        writer.close()


def startup(version: int = VERSION_3) -> bytes:
    return message(b" ", version.to_bytes(4) + strings("user", "x", ""))[1:]


def test_only_a_token_for_the_whole_platform_logs_in(here: Site) -> None:
    token, limited = add_token(here, "ann"), add_token(here, "shop", "--app", "shop")
    link = here.hw("access", "link", "ann").good().out.strip().rpartition("=")[2].rpartition("/")[2]

    async def check() -> None:
        async with serving(here) as port:
            async with await connect(port, token) as connection:
                assert await (await connection.execute("show session_authorization")).fetchall() == [("ann",)]
            for wrong in (token[:-1], link, access.digest_of(token), "shell.admin.61"):
                with pytest.raises(psycopg.OperationalError, match="not a valid access token"):
                    await connect(port, wrong)
            with pytest.raises(psycopg.OperationalError, match="limited to the app shop"):
                await connect(port, limited)
            assert b"C28P01" in await exchange(port, startup() + message(b"p", b"\0"))
            assert b"not a password" in await exchange(port, startup() + message(b"Q", strings(token)))
            assert (await exchange(port, startup(VERSION_3 + 2))).startswith(b"v")
            assert b"version 3" in await exchange(port, startup(2 << 16))

    asyncio.run(check())


@pytest.mark.parametrize("check_s", [0.01, 3600])
def test_revocation_ends_a_connection_or_else_its_next_query(
    here: Site, monkeypatch: pytest.MonkeyPatch, check_s: float
) -> None:
    monkeypatch.setattr(access, "CHECK_S", check_s)
    token = add_token(here, "bob")

    async def check() -> None:
        async with serving(here) as port, await connect(port, token) as connection:
            add_token(here, f"other-{check_s:.0f}")
            await asyncio.sleep(0.1)
            await connection.execute("show timezone")
            here.hw("access", "rm", "bob").good()
            if check_s > 1:
                with pytest.raises(psycopg.errors.InsufficientPrivilege, match="revoked"):
                    await connection.execute("select 1")
                return
            with pytest.raises(psycopg.Error, match=r"revoked|closed"):
                async with asyncio.timeout(TIMEOUT_S):
                    while True:
                        await connection.execute("show timezone")

    asyncio.run(check())


def test_the_role_of_a_newer_version_reads_nothing(here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    token = add_token(here, "newer")
    monkeypatch.delitem(roles.INCLUDED_ROLES, "viewer")
    with pytest.raises(Denied):
        asyncio.run(access.log_in(here.home, token))


def test_a_login_expires(here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    login = asyncio.run(access.log_in(here.home, add_token(here, "guest", "--expires", "1h")))
    asyncio.run(login.check())
    later = time.time() + 3601
    with monkeypatch.context() as patch, pytest.raises(Denied):
        patch.setattr(time, "time", lambda: later)
        asyncio.run(login.check())


def test_a_certificate_makes_tls_mandatory(here: Site, tmp_path: Path) -> None:
    (certificate := tmp_path / "site.pem").write_text(self_signed("localhost", -1, 1))
    token = add_token(here, "remote")
    context = ssl.create_default_context(cafile=certificate)

    async def check() -> None:
        async with serving(here, str(certificate)) as port:
            await (await connect(port, token, "require")).close()
            refusal = await exchange(port, startup() + message(b"p", strings(token)))
            assert refusal.startswith(b"E") and b"without TLS" in refusal

            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(struct.pack("!II", 8, SSL_REQUEST) + startup())  # plain text before the handshake
            with pytest.raises(OSError):
                await reader.readexactly(1)
                await writer.start_tls(context, server_hostname="localhost")
            writer.close()

    asyncio.run(check())


def test_the_startup_message_of_npgsql_4_is_accepted(here: Site, tmp_path: Path) -> None:
    """As recorded from Npgsql 4.0.17, the driver of Power BI, which adds the last setting only over TLS."""
    settings = strings("user", "viewer", "client_encoding", "UTF8", "database", "x", "ssl_renegotiation_limit", "0", "")
    (certificate := tmp_path / "site.pem").write_text(self_signed("localhost", -1, 1))
    password = message(b"p", strings(add_token(here, "power-bi")))

    async def log_in() -> bytes:
        async with serving(here, str(certificate)) as port:
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(struct.pack("!II", 8, SSL_REQUEST))
            assert await reader.readexactly(1) == b"S"
            await writer.start_tls(ssl.create_default_context(cafile=certificate), server_hostname="localhost")
            writer.write(struct.pack("!II", len(settings) + 8, VERSION_3) + settings + password + message(b"X"))
            responses = await reader.read()
            writer.close()
            return responses

    assert asyncio.run(log_in()).endswith(message(b"Z", b"I"))


def test_connections_and_logins_are_limited(here: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)
    monkeypatch.setattr(server, "LOGINS_PER_ADDRESS_MAX", 2)
    token = add_token(here, "many")

    async def check() -> None:
        async with serving(here) as port, await connect(port, token), await connect(port, token):
            with pytest.raises(psycopg.OperationalError, match="has 2 connections"):
                await connect(port, token)
        monkeypatch.setattr(access, "FAILURE_DELAY_S", 3600.0)
        async with serving(here) as port:
            guess = startup() + message(b"p", strings("guess"))
            guesses = [asyncio.create_task(exchange(port, guess)) for _ in range(3)]
            done, waiting = await asyncio.wait(guesses, return_when=asyncio.FIRST_COMPLETED)
            assert [task.result() for task in done] == [b""] and len(waiting) == 2
        monkeypatch.setattr(server, "LOGIN_S", 0.05)
        async with serving(here) as port:
            for data in (b"", startup()):
                reader, writer = await asyncio.open_connection("127.0.0.1", port)
                writer.write(data)
                await reader.read()
                writer.close()

    asyncio.run(check())


def test_damaged_logins_are_refused(here: Site) -> None:
    rng, failures = random.Random(3), list[object]()

    async def fuzz() -> None:
        asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
        async with serving(here) as port:
            for _ in range(300):
                data = bytearray(struct.pack("!II", 8, SSL_REQUEST) + startup() + message(b"p", strings("guess")))
                for _ in range(rng.randint(1, 3)):
                    data[rng.randrange(len(data))] = rng.choice(b"\0\xff" + rng.randbytes(1))
                assert message(b"R", bytes(4)) not in await exchange(port, bytes(data))

    asyncio.run(fuzz())
    assert not failures
