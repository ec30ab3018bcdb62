"""A client engine for a store hosted on another node.

    engine = Remote(connect)          # `connect()` opens a message connection whose other end runs `served.serve`
    store = Store(engine)

It connects and reconnects automatically. Meanwhile, requests wait until their timeout. Errors have the meanings given
in `errors.py`:

* A write that was never sent raises `NotSent`. One whose response was lost raises `Unknown` and is never resent. A
  subsequent read is conclusive, because the server settles the write first (see `served.py`).
* Reads and keepalives are retried on the next connection.
* A watch resumes from its last token. If a slow reader fills its queue, the server stops sending, and the reader
  catches up from the history. If the store has reverted to before that token, for example to a machine snapshot, the
  watch raises `HistoryLost`.

Next: `remote_connection.py`, a single connection, and `served.py`, the server.
"""

import asyncio
import random
import secrets
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing

import msgspec

from headworks.errors import Error, Unavailable
from headworks.foundation.durations import backoff_s
from headworks.store.errors import HistoryLost, NotSent, TooLarge, Unknown
from headworks.store.link import Connection, Ended, close
from headworks.store.messages import (
    DONE,
    EMPTY_RESPONSE,
    GOT,
    LEASED,
    LIMITS,
    LISTED,
    REQUESTS_MAX,
    STATUS,
    WATCHES_MAX,
    AskStatus,
    Compact,
    Hello,
    Request,
    Response,
    Transact,
    error_of,
)
from headworks.store.remote_connection import ABOUT_LEASES, Call, RemoteConnection
from headworks.store.types import (
    Batch,
    Get,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    List,
    ListResult,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
)

CONNECT_S_MAX = 5.0
RECONNECT_S_MIN = 0.1  # initial reconnection delay, which doubles with each attempt
RECONNECT_S_MAX = 3.0
STEADY_S = 10.0  # a connection that lasts this long resets the backoff
READ_S_MAX = 60.0  # allows for a long list over a slow link
RESPONSE_MARGIN_S = 0.5  # lets the server report a write timeout before the caller gives up
WAITING_MAX = 10_000
POLL_S = 5.0  # interval for checking watches or, if there are none, polling the revision
CLOSE_S_MAX = 2.0
SLOW_TIMEOUT_S = 30.0  # for connecting and for each request on a slow link
SLOW_RECONNECT_S_MAX = 10.0
TRY_LATER = "try again later"


class Remote:
    """An `Engine` that forwards requests to another node. `name` identifies the store in error messages.

    With `slow_link`, timeouts are longer, bookmarks are rare and events lack their previous entries. The other end may
    be a relay, so the connection is also replaced when the store is unavailable there, and watches end with it.
    """

    def __init__(
        self, connect: Callable[[], Awaitable[Connection]], name: str = "the cluster store", *, slow_link: bool = False
    ) -> None:
        self.limits = msgspec.structs.replace(LIMITS, timeout_s=SLOW_TIMEOUT_S) if slow_link else LIMITS
        self._slow_link = slow_link
        self._relay_problem = ""  # why the other end of this connection could not serve a lease request
        self._connect = connect
        self._name = name
        self._id = secrets.token_hex(16)
        self._connection: RemoteConnection | None = None
        self._changed = asyncio.Event()  # connected, or closed
        self._closed = False
        self._keeper: asyncio.Task[None] | None = None
        self._closing: set[asyncio.Task[None]] = set()  # connections
        self._problem, self._hint = "no response yet", TRY_LATER
        self._request_slots = {is_lease_request: asyncio.Semaphore(REQUESTS_MAX) for is_lease_request in (False, True)}
        self._waiting = 0
        self._watching = 0
        self._token: Token | None = None  # the latest revision known to be committed
        self._token_at = 0.0
        self._first_token: Token | None = None  # the revision at the first connection
        self._reverts = 0, 0  # how often the store has reverted, and the last revision it reverted to

    async def get(self, key: str) -> GetResult:
        return await self._read(Get(key), GOT)

    async def list(self, want: List) -> ListResult:
        return await self._read(want, LISTED)

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult:
        return await self._request(Transact(txn, timeout_s), DONE, timeout_s, timeout_s)

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        """Without `since`, the watch may include recent changes that the server had not yet reported. A watch opened
        before the first connection starts at that connection. On a slow link, where the last known revision may be days
        old, it starts at the store's current revision.
        """
        return self._follow(prefix, since if self._slow_link else since or self._token)

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease:
        return await self._request(ask, LEASED, self.limits.timeout_s, self.limits.timeout_s)

    async def compact(self, rev: int) -> None:
        await self._request(Compact(rev), EMPTY_RESPONSE, self.limits.timeout_s, self.limits.timeout_s)

    async def status(self) -> Status:
        return await self._read(AskStatus(), STATUS)

    async def close(self) -> None:
        """End the watches and the connection. The store itself stays open."""
        self._closed = True
        if self._keeper is not None:
            self._keeper.cancel()
            await asyncio.gather(self._keeper, return_exceptions=True)
        self._changed.set()
        if self._closing:
            await asyncio.wait(self._closing, timeout=CLOSE_S_MAX)

    # Requests.

    async def _read[T](self, request: Request, decoder: msgspec.msgpack.Decoder[Response[T]]) -> T:
        return await self._request(request, decoder, READ_S_MAX, self.limits.timeout_s)

    async def _request[T](
        self, request: Request, decoder: msgspec.msgpack.Decoder[Response[T]], timeout_s: float, connect_s: float
    ) -> T:
        """Send a request and return its result within `timeout_s`. Each wait for a connection is limited to
        `connect_s`.
        """
        if self._waiting >= WAITING_MAX:
            raise NotSent(
                f"cannot use {self._name}: {WAITING_MAX} requests are already queued", hint="nothing was changed"
            )
        call = Call(request)
        deadline = time.monotonic() + timeout_s
        self._waiting += 1
        try:
            async with asyncio.timeout(timeout_s), self._request_slots[isinstance(request, ABOUT_LEASES)]:
                response = await self._await_response(call, decoder, deadline, connect_s)
        except TimeoutError:
            if call.sent and call.writes:
                raise self._unknown(f"no response within {timeout_s:g} s") from None
            raise self._unavailable(call) from None
        finally:
            self._waiting -= 1
        if response.error is not None:
            error = error_of(response.error)
            if self._slow_link and isinstance(error, Unavailable) and isinstance(request, ABOUT_LEASES):
                self._relay_problem = error.message
            raise error
        self._observe_revision(getattr(response.value, "rev", 0))
        return response.value  # type: ignore[return-value]  # None only for `Compact`

    async def _await_response[T](
        self, call: Call, decoder: msgspec.msgpack.Decoder[Response[T]], deadline: float, connect_s: float
    ) -> Response[T]:
        """Retry the request across reconnections, but never resend a write."""
        while True:
            async with asyncio.timeout(connect_s):
                connection = await self._connected()
            if isinstance(call.request, Transact):
                left_s = deadline - time.monotonic()
                call.request = Transact(call.request.txn, left_s - min(RESPONSE_MARGIN_S, left_s / 10))
            try:
                return await connection.ask(call, decoder)
            except Ended as ended:
                if call.sent and call.writes:
                    raise self._unknown(f"the connection was lost ({ended})") from None

    def _unknown(self, reason: str) -> Unknown:
        return Unknown(
            f"cannot determine whether the write was committed to {self._name}: {reason}",
            hint="read the affected keys to check",
        )

    def _unavailable(self, call: Call) -> Unavailable:
        kind = NotSent if call.writes else Unavailable
        reason, hint = ("it is not responding", TRY_LATER) if self._connection else (self._problem, self._hint)
        return kind(f"cannot use {self._name}: {reason}", hint=f"nothing was changed; {hint}")

    def _observe_revision(self, rev: int) -> None:
        """Record a revision reported by the store."""
        if rev:
            self._token_at = time.monotonic()
        if self._token is not None and rev > self._token.rev:
            self._token = Token(self._token.store_id, self._token.epoch, rev)

    # Watches.

    async def _follow(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        if self._watching >= WATCHES_MAX:
            raise TooLarge(
                f"cannot open another watch on {self._name}", hint=f"the limit is {WATCHES_MAX} watches at a time"
            )
        self._watching += 1
        reverts, _ = self._reverts
        try:
            while not self._closed:
                try:
                    connection = await self._connected()
                    since = since or ((await self.status()).token if self._slow_link else self._first_token)
                    assert since is not None, "known since the first connection"
                    if reverts < self._reverts[0] and since.rev > self._reverts[1]:
                        raise HistoryLost(
                            f"cannot watch {self._name}: it has reverted to an earlier revision",
                            hint="reload the state",
                        )
                    async with aclosing(connection.follow(prefix, since)) as batches:
                        async for batch in batches:
                            self._observe_revision(batch.rev)
                            if batch.rev > since.rev or (batch.rev == since.rev and not batch.events):
                                since = batch.token
                                yield batch
                    if self._slow_link and not self._closed:  # the relay's filter may have changed meanwhile
                        raise HistoryLost(f"cannot resume the watch on {self._name}", hint="reload the state")
                except Unavailable as error:
                    if not self._closed:
                        await asyncio.sleep(error.retry_after_s)
        finally:
            self._watching -= 1

    # The connection.

    async def _connected(self) -> RemoteConnection:
        """Wait for a connection and return it."""
        if self._keeper is None and not self._closed:
            self._keeper = asyncio.create_task(self._stay_connected(), name=f"connection to {self._name}")
        while self._connection is None:
            if self._closed:
                raise NotSent(f"cannot use {self._name}: the connection is closed")
            await self._changed.wait()
        return self._connection

    async def _stay_connected(self) -> None:
        failures = 0
        while True:
            began_at = time.monotonic()
            try:
                await self._use_one_connection()
            except Error as error:
                self._problem, self._hint = error.message, error.hint or TRY_LATER
            except Exception as error:
                self._problem, self._hint = str(error) or type(error).__name__, TRY_LATER
            failures = 1 if time.monotonic() - began_at >= STEADY_S else failures + 1
            delay_s = backoff_s(failures, RECONNECT_S_MIN, SLOW_RECONNECT_S_MAX if self._slow_link else RECONNECT_S_MAX)
            await asyncio.sleep(random.uniform(0.5, 1.0) * delay_s)  # jitter

    async def _use_one_connection(self) -> None:
        """Connect, and serve requests and watches until the connection ends. Raises the reason."""
        connect_s, self._relay_problem = SLOW_TIMEOUT_S if self._slow_link else CONNECT_S_MAX, ""
        try:
            async with asyncio.timeout(connect_s):
                raw = await self._connect()
        except TimeoutError:
            raise Ended(f"no connection within {connect_s:g} s") from None
        connection = RemoteConnection(raw, slow_link=self._slow_link)
        running = asyncio.create_task(connection.run(self._disconnected))
        try:
            async with asyncio.timeout(connect_s):
                before = self._token
                await self._locate(connection, Hello(self._id, self._slow_link))
                if before is not None and self._token is not None and self._token.rev < before.rev:
                    self._reverts = self._reverts[0] + 1, self._token.rev
            if not running.done():  # it may have ended right after the response
                self._connection = connection
                self._changed.set()
            while not running.done():
                await asyncio.wait([running], timeout=POLL_S)
                if self._relay_problem:
                    raise Ended(self._relay_problem)
                if self._slow_link:
                    continue
                watches = connection.renew_stalled_watches(self._token.rev if self._token else 0)
                if not watches and time.monotonic() - self._token_at >= POLL_S:
                    await self._locate(connection, AskStatus())
            await running
        except TimeoutError:
            raise Ended(f"no response within {connect_s:g} s") from None
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
            closing = asyncio.create_task(close(raw, 1000, ""))
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)

    async def _locate(self, connection: RemoteConnection, request: Hello | AskStatus) -> None:
        """Fetch the store's current token, which is the starting point for new watches."""
        response = await connection.ask(Call(request), STATUS)
        if response.value is None:
            raise error_of(response.error or {})
        self._token, self._token_at = response.value.token, time.monotonic()
        self._first_token = self._first_token or self._token

    def _disconnected(self) -> None:
        self._connection = None
        if not self._closed:
            self._changed.clear()
