"""Accepts connections, and takes each through TLS and the login."""

import asyncio
import secrets
import socket
import ssl
import struct
from collections import Counter
from contextlib import suppress
from pathlib import Path

from headworks.errors import Denied, Error, Unavailable
from headworks.historian.endpoint import protocol
from headworks.historian.endpoint.access import Login, log_in
from headworks.historian.endpoint.connection import Channel, ClientReader, Connection
from headworks.historian.endpoint.pool import Pool
from headworks.historian.endpoint.protocol import Fields, message, strings, unsupported, violation
from headworks.historian.endpoint.session import Session
from headworks.model.specs import SqlSpec
from headworks.native import tcp
from headworks.streams.certificate import server_context

CONNECTIONS_MAX = 100
LOGINS_MAX, LOGINS_PER_ADDRESS_MAX = 128, 32  # in progress; one that fails keeps its place for a second
LOGIN_S = 10.0
LOGIN_BYTES_MAX = 4096
FAREWELL_S = 1.0
ACCEPT_RETRY_S = 0.5
_OK, _PASSWORD = 0, 3  # kinds of authentication messages
_NEGOTIATIONS = {struct.pack("!II", 8, code): code for code in (protocol.SSL_REQUEST, protocol.GSS_REQUEST)}


class Server:
    """`zone` is the default time zone of sessions."""

    def __init__(self, home: Path, spec: SqlSpec, zone: str, pool: Pool) -> None:
        self._home = home
        self._spec = spec
        self._zone = zone
        self._pool = pool
        self._logins = dict[socket.socket, str]()  # those in progress, with their client's address
        self._connections = dict[bytes, Connection]()  # by the secret key that cancels their query
        self._tasks = set[asyncio.Task[None]]()

    async def serve(self, listener: socket.socket) -> None:
        """Run until cancelled."""
        listener.setblocking(False)
        while True:
            try:
                client, (address, *_) = await asyncio.get_running_loop().sock_accept(listener)
            except OSError:  # such as a lack of file descriptors
                await asyncio.sleep(ACCEPT_RETRY_S)
                continue
            if len(self._logins) >= LOGINS_MAX or Counter(self._logins.values())[address] >= LOGINS_PER_ADDRESS_MAX:
                client.close()
                continue
            self._logins[client] = address
            self._tasks.add(task := asyncio.create_task(self._serve_client(client)))
            task.add_done_callback(self._tasks.discard)

    async def _serve_client(self, client: socket.socket) -> None:
        writer = None
        try:
            with suppress(OSError, EOFError):
                tcp.keep_alive(client, idle_s=60, interval_s=10, count=6)
                async with asyncio.timeout(LOGIN_S):
                    reader, writer = await self._negotiate(client)
                channel = Channel(reader, writer)
                try:
                    await self._converse(client, channel, is_encrypted=bool(writer.get_extra_info("ssl_object")))
                except Error as error:
                    channel.send(protocol.error_response(error, "FATAL"))
                async with asyncio.timeout(FAREWELL_S):
                    await channel.flush()
                    writer.close()
                    await writer.wait_closed()
        finally:
            self._logins.pop(client, None)
            if writer is None:
                client.close()
            else:
                writer.transport.abort()

    async def _negotiate(self, client: socket.socket) -> tuple[ClientReader, asyncio.StreamWriter]:
        """Reads without a buffer, in which plain text that precedes the handshake could pass for encrypted."""
        loop, context = asyncio.get_running_loop(), None
        reader = ClientReader()
        while context is None:
            start = b""
            while len(start) < 8:
                if not (part := await loop.sock_recv(client, 8 - len(start))):
                    raise EOFError
                start += part
            if start not in _NEGOTIATIONS:
                reader.feed_data(start)
                break
            if _NEGOTIATIONS[start] == protocol.SSL_REQUEST and self._spec.certificate:
                context = await asyncio.to_thread(self._tls_context)
            await loop.sock_sendall(client, b"S" if context else b"N")
        streams = asyncio.StreamReaderProtocol(reader)
        transport, _ = await loop.connect_accepted_socket(lambda: streams, client, ssl=context)
        with suppress(OSError):
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return reader, asyncio.StreamWriter(transport, streams, reader, loop)

    def _tls_context(self) -> ssl.SSLContext:
        """A renewed certificate needs no restart. The system process reports one that is unusable."""
        try:
            return server_context(self._spec.certificate, self._spec.key)
        except Error as error:
            raise ConnectionAbortedError from error

    async def _converse(self, client: socket.socket, channel: Channel, *, is_encrypted: bool) -> None:
        async with asyncio.timeout(LOGIN_S):
            _, fields = await channel.receive(LOGIN_BYTES_MAX, has_tag=False)
            version = fields.integer(4)
            if version == protocol.CANCEL_REQUEST:  # which many clients send without TLS
                if connection := self._connections.get(fields.take(8)):
                    connection.cancel()
                return
            if self._spec.certificate and not is_encrypted:
                raise Denied("cannot log in without TLS", hint="set sslmode to verify-full", sqlstate="28000")
            startup = _startup_settings(channel, version, fields)
            login = await self._log_in(channel)
        if len(self._connections) >= CONNECTIONS_MAX:
            raise Unavailable(f"cannot log in: the endpoint has {CONNECTIONS_MAX} connections", sqlstate="53300")
        connection = Connection(channel, Session(login.holder.name, self._zone, startup), self._pool, login.check)
        key = secrets.randbits(31).to_bytes(4) + secrets.token_bytes(4)
        channel.send(message(b"R", _OK.to_bytes(4)), message(b"K", key))
        del self._logins[client]
        self._connections[key] = connection
        tasks = asyncio.create_task(connection.serve()), asyncio.create_task(login.watch())
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            del self._connections[key]
            for task in tasks:
                task.cancel()

    async def _log_in(self, channel: Channel) -> Login:
        """Only the digests of tokens are stored, which rules out SCRAM."""
        channel.send(message(b"R", _PASSWORD.to_bytes(4)))
        await channel.flush()
        tag, fields = await channel.receive(LOGIN_BYTES_MAX)
        if tag != b"p":
            raise violation("it is not a password")
        return await log_in(self._home, fields.string())


def _startup_settings(channel: Channel, version: int, fields: Fields) -> dict[str, str]:
    """Negotiate protocol 3.0 if the client requests a later minor version or protocol extensions."""
    if version >> 16 != protocol.VERSION_3 >> 16:
        raise unsupported("cannot log in: the client does not use version 3 of PostgreSQL's protocol")
    settings = {name: fields.string() for name in iter(fields.string, "")}
    extensions = [name for name in settings if name.startswith("_pq_.")]
    if extensions or version != protocol.VERSION_3:
        channel.send(message(b"v", struct.pack("!II", protocol.VERSION_3, len(extensions)) + strings(*extensions)))
    return settings
