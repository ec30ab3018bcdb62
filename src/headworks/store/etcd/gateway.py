"""Sends requests to one etcd member for as long as it responds, then fails over to the next.

Each request has one of the three outcomes in `store/errors.py`. A write that may have reached a member is never resent;
a lost response raises `Unknown`. Reads are retried until their timeout.

A member that does not respond in time may be suspended or partitioned. The gateway moves on to the next one, even if
the caller has stopped waiting.

Next: `changes.py`, which reads the watch stream.
"""

import asyncio
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager

import msgspec

from headworks.errors import Denied, Error, Unavailable
from headworks.foundation.client_tls import rejection_reason
from headworks.store.errors import NotSent, Unknown
from headworks.store.etcd.address import EtcdAddress, EtcdMember
from headworks.store.etcd.connection import EtcdConnection
from headworks.store.etcd.messages import EtcdRequest, Login, LoginNeeded, LoginResponse, NoAccounts, error_of

ATTEMPT_S = 2.0  # timeout for connecting, and for a request that can be retried on another member
LOGIN = "/v3/auth/authenticate"
PAUSE_S = 0.1  # after none of the members could be reached
# Errors that indicate a broken connection or a peer that is not a gateway. TimeoutError is an OSError.
BROKEN = (OSError, EOFError, ValueError, asyncio.LimitOverrunError, msgspec.MsgspecError)


class Gateway:
    """At most `requests_max` requests are in flight, and the others wait.

    `address` is called again for each login and after a certificate is rejected, to pick up new credentials.
    """

    def __init__(self, address: Callable[[], EtcdAddress], requests_max: int) -> None:
        self._address = address
        self._members = address().members
        self._tls = address().tls_context()
        self._member = self._members[0]
        self._idle: list[EtcdConnection] = []
        self._free = asyncio.Semaphore(requests_max)
        self._token: str | None = None  # empty: there is no user, or etcd has no accounts

    async def repeat[A](self, path: str, request: EtcdRequest, kind: type[A], timeout_s: float) -> A:
        """Send a request that is safe to retry. Raises `Unavailable` if no member responds in time."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        cause: Error | None = None
        while True:
            remaining_s = deadline - loop.time()
            try:
                return await self.send(path, request, kind, min(ATTEMPT_S, remaining_s))
            except (NotSent, Unknown) as error:
                if cause is None or remaining_s >= ATTEMPT_S:  # a shorter attempt may fail only for lack of time
                    cause = error
                if loop.time() + PAUSE_S >= deadline:
                    raise Unavailable(cause.message, hint=cause.hint) from cause
            await asyncio.sleep(PAUSE_S)

    async def send[A](self, path: str, request: EtcdRequest, kind: type[A], timeout_s: float) -> A:
        """Send a request at most once. Raises `Unknown` if the response is lost."""
        deadline = asyncio.get_running_loop().time() + timeout_s
        try:
            async with asyncio.timeout_at(deadline):
                await self._free.acquire()
        except TimeoutError:
            raise NotSent("cannot send a request to etcd: too many requests are queued") from None
        try:
            return await self._exchange(path, msgspec.json.encode(request), kind, deadline)
        except LoginNeeded:
            self._token = None
            if not self._address().user:
                raise
            # The token has expired or authentication was just enabled. The request had no effect.
            return await self._exchange(path, msgspec.json.encode(request), kind, deadline)
        finally:
            self._free.release()

    async def follow(
        self, path: str, request: EtcdRequest, silence_s: Callable[[], float], line_bytes_max: int
    ) -> AsyncGenerator[bytes]:
        """Yield the lines of a streaming response. Raises `Unavailable` if it breaks or is silent for `silence_s()`."""
        loop = asyncio.get_running_loop()
        connection = await self._connect(loop.time() + ATTEMPT_S)
        lines = connection.lines(line_bytes_max)
        try:
            async with self._failover_on_error(connection, loop.time() + ATTEMPT_S):
                await self._begin(connection, path, msgspec.json.encode(request))
            while True:
                async with self._failover_on_error(connection, loop.time() + silence_s()):
                    line = await anext(lines, None)
                if line is None:
                    return
                yield line
        except LoginNeeded:
            self._token = None
            raise
        finally:
            connection.close()

    def close(self) -> None:
        """Close the idle connections."""
        while self._idle:
            self._idle.pop().close()

    async def _exchange[A](self, path: str, body: bytes, kind: type[A], deadline: float) -> A:
        connection = await self._connect(deadline)
        async with self._failover_on_error(connection, deadline):
            await self._begin(connection, path, body)
            text = await connection.body()
            if text.startswith(b'{"error"'):  # a stream, such as that of keepalives, may fail after its status
                raise error_of(200, text)
            response = msgspec.json.decode(text, type=kind, strict=False)
        self._idle.append(connection)
        return response

    async def _begin(self, connection: EtcdConnection, path: str, body: bytes) -> None:
        """Send a request and check the status, leaving the body to be read. Raises any error that etcd returns."""
        token = self._token
        if token is None:
            token = self._token = await self._log_in(connection, self._address())
        await self._check(connection, await connection.send(path, body, token))

    async def _log_in(self, connection: EtcdConnection, address: EtcdAddress) -> str:
        if not address.user:
            return ""
        login = msgspec.json.encode(Login(address.user, address.password))
        try:
            await self._check(connection, await connection.send(LOGIN, login, ""))
        except NoAccounts:
            return ""
        return msgspec.json.decode(await connection.body(), type=LoginResponse, strict=False).token

    async def _check(self, connection: EtcdConnection, status: int) -> None:
        if status != 200:
            raise error_of(status, await connection.body())

    async def _connect(self, deadline: float) -> EtcdConnection:
        """A connection to the current member, or to the next reachable one."""
        loop, failures = asyncio.get_running_loop(), 0
        while True:
            while self._idle:
                connection = self._idle.pop()
                if connection.is_usable and connection.member == self._member:
                    return connection
                connection.close()
            member = self._member
            try:
                async with asyncio.timeout_at(min(deadline, loop.time() + ATTEMPT_S)):
                    return await EtcdConnection.open(member, self._tls)
            except OSError as error:
                self._next(member)
                failures += 1
                if isinstance(error, ssl.SSLError) and failures >= len(self._members):
                    raise self._certificate_error(member, error) from error
                if loop.time() + PAUSE_S >= deadline:
                    reason = str(error) or "no response"
                    raise NotSent(
                        f"cannot reach etcd at {member}: {reason}", hint="check that etcd is running"
                    ) from error
            if failures % len(self._members) == 0:
                await asyncio.sleep(PAUSE_S)

    @asynccontextmanager
    async def _failover_on_error(self, connection: EtcdConnection, deadline: float) -> AsyncIterator[None]:
        """Apply a deadline. On any error but a definite rejection, close the connection and switch members."""
        try:
            async with asyncio.timeout_at(deadline):
                yield
        except BaseException as error:
            if isinstance(error, Error) and not isinstance(error, Unknown):
                self._idle.append(connection)
                raise
            connection.close()
            self._next(connection.member)
            self._token = None  # a restored cluster never responds to a token that is newer than its log
            if isinstance(error, ssl.SSLError) and "ALERT" in (error.reason or ""):
                # TLS 1.3 reports a rejected certificate in place of the first response.
                raise self._certificate_error(connection.member, error) from error
            if isinstance(error, BROKEN):
                reason = "timed out" if isinstance(error, TimeoutError) else "the connection was lost"
                raise Unknown(f"cannot determine the outcome of an etcd request: {reason}") from error
            raise

    def _next(self, member: EtcdMember) -> None:
        """Switch to the following member, if `member` is still the current one."""
        if member == self._member:
            self._member = self._members[(self._members.index(member) + 1) % len(self._members)]

    def _certificate_error(self, member: EtcdMember, error: ssl.SSLError) -> Denied:
        """Reload the certificates after either side has rejected one, and return the error."""
        self._tls = self._address().tls_context()
        message = f"cannot connect to etcd at {member}: {rejection_reason(error)}"
        return Denied(message, hint="check the certificates in the etcd address")
