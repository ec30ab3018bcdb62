"""The ZooKeeper session: an asyncio adapter for the thread-based kazoo client.

kazoo's connection thread posts responses and watch events directly to the event loop; its two other threads are never
started. Requests are pipelined, and ZooKeeper serves each client in order, so a read sees a preceding write.

kazoo leaves these cases to its callers:

* `ConnectionLoss` means that the outcome of in-flight requests is unknown. `zookeeper/sequencer.py` resolves it.
* Servers reject a client that has seen a later zxid than their own. After a restore from a snapshot this would be
  permanent, so a client that stays disconnected resets its zxid.
* A response that kazoo cannot parse kills its thread. A new client then resumes the same session.

Next: `sequencer.py`.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from kazoo.client import KazooClient
from kazoo.exceptions import (
    AuthFailedError,
    BadVersionError,
    ConnectionLoss,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    NotEmptyError,
    OperationTimeoutError,
    RequestTimeoutError,
    RolledBackError,
    RuntimeInconsistency,
    SessionClosedRequireSaslError,
    SessionExpiredError,
    SessionMovedError,
    ThrottledOpError,
)
from kazoo.handlers.threading import SequentialThreadingHandler
from kazoo.protocol.states import KazooState, KeeperState
from kazoo.retry import KazooRetry
from kazoo.security import OPEN_ACL_UNSAFE, Permissions
from msgspec import Struct

from headworks.errors import Denied, Error, Refused, Unavailable
from headworks.foundation.client_tls import rejection_reason
from headworks.native import polling
from headworks.store.zookeeper.address import ZookeeperAddress

SESSION_S = 6.0  # the server minimum is two ticks, usually of two seconds each
CONNECT_S = 2.0  # per server, so that an unreachable one does not use up the session timeout
ALONE_S = 2 * SESSION_S
RESTART_S = 1.0
LOST = (
    AuthFailedError,
    ConnectionLoss,
    OperationTimeoutError,
    RequestTimeoutError,
    SessionClosedRequireSaslError,
    SessionExpiredError,
    SessionMovedError,
    ThrottledOpError,
)
EXPECTED_ERRORS = (BadVersionError, NodeExistsError, NoNodeError, NotEmptyError)  # errors that callers handle


class Create(Struct, frozen=True):
    """An operation for `ZookeeperSession.multi`. A `shared` znode gets an open ACL."""

    path: str
    data: bytes = b""
    ephemeral: bool = False
    shared: bool = False


class SetData(Struct, frozen=True):
    """`version` is the expected version, or -1 for any."""

    path: str
    data: bytes
    version: int = -1


class Remove(Struct, frozen=True):
    path: str
    version: int = -1


class Check(Struct, frozen=True):
    """Asserts that the znode exists at this version."""

    path: str
    version: int = -1


type Change = Create | SetData | Remove | Check


class Rejected(Exception):
    """ZooKeeper applied none of the changes, because the one at index `at` failed."""

    def __init__(self, at: int, reason: Exception) -> None:
        super().__init__(f"change {at}: {type(reason).__name__}")
        self.at = at
        self.reason = reason


class _Answer:
    """A kazoo result object that resolves an asyncio future."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self.future: asyncio.Future[Any] = loop.create_future()

    def set(self, value: Any = None) -> None:
        _call(self._loop, self._finish, value, None)

    def set_exception(self, error: Exception) -> None:
        _call(self._loop, self._finish, None, _translated(error))

    def _finish(self, value: Any, error: Exception | None) -> None:
        if self.future.done():
            return
        if error is None:
            self.future.set_result(value)
        else:
            self.future.set_exception(error)
            self.future.exception()  # suppress the warning if the caller is gone


class _Handler(SequentialThreadingHandler):  # type: ignore[misc]
    """kazoo's hooks for waiting, connecting and callbacks. All callbacks are quick, so they need no thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop, address: ZookeeperAddress) -> None:
        super().__init__()
        self._loop = loop
        self._address = address
        self._tls = address.tls_context()
        self.distrust = ""  # why the last TLS handshake failed

    def start(self) -> None:
        self._running = True

    def stop(self) -> None:
        self._running = False

    def async_result(self) -> _Answer:
        return _Answer(self._loop)

    def dispatch_callback(self, callback: Any) -> None:
        callback.func(*callback.args)

    def create_connection(self, address: tuple[str, int], timeout: float, hostname: str = "", **_: object) -> Any:
        sock = super().create_connection(address, timeout=min(timeout, CONNECT_S))
        self.distrust = ""
        if self._tls is None:
            return sock
        with suppress(Refused):  # pick up renewed files, but keep the old context while they are being replaced
            self._tls = self._address.tls_context() or self._tls
        try:
            return self._tls.wrap_socket(sock, server_hostname=hostname or address[0])
        except ssl.SSLCertVerificationError as error:
            self.distrust = f"the certificate of {hostname or address[0]} was rejected ({rejection_reason(error)})"
            raise

    def select(
        self, read: Sequence[Any], write: Sequence[Any], _: object, timeout: float | None = None
    ) -> tuple[list[Any], list[Any], list[Any]]:
        """Like `select.select`, but without its descriptor limit, and with fewer system calls than kazoo's version."""
        ready = polling.ready(read, write, timeout_s=timeout)
        return [sock for sock in read if sock.fileno() in ready], [sock for sock in write if sock.fileno() in ready], []


class ZookeeperSession:
    """Reconnects automatically until `close`. While it is disconnected, requests fail with `ConnectionLoss`."""

    def __init__(self, address: Callable[[], ZookeeperAddress]) -> None:
        self._address = address
        self._loop = asyncio.get_running_loop()
        self._connected = asyncio.Event()
        self._id: tuple[int, bytes] | None = None
        self._zxid_reset_timer: asyncio.TimerHandle | None = None
        self._closed = False
        self._outstanding: set[asyncio.Future[Any]] = set()
        self._restarting: asyncio.Task[None] | None = None
        self.connections = 0  # made so far
        self.refusal = ""  # why authentication failed
        self._client = self._start()

    @property
    def id(self) -> int:
        """The session ID, as recorded in the ephemeral znodes that it owns."""
        return self._id[0] if self._id else 0

    @property
    def obstacle(self) -> str:
        """Why there is no connection, if that is known."""
        return self.refusal or str(self._client.handler.distrust)

    async def ready(self) -> None:
        """Wait until connected."""
        await self._connected.wait()

    def get(self, path: str, changed: Callable[[], None] | None = None) -> asyncio.Future[tuple[bytes, Any]]:
        """The data and Stat of a znode. `changed` is called once, when the znode may have changed."""
        return self._future(lambda: self._client.get_async(path, watch=self._watch(changed)))

    def children(self, path: str, changed: Callable[[], None] | None = None) -> asyncio.Future[list[str]]:
        """The names of a znode's children."""
        return self._future(lambda: self._client.get_children_async(path, watch=self._watch(changed)))

    async def exists(self, path: str) -> bool:
        """Whether a znode exists, even if this user may not read it."""
        try:
            return await self._future(lambda: self._client.exists_async(path)) is not None
        except Denied:  # newer versions return this, and only for an existing znode
            return True

    async def is_open_to_all(self, path: str) -> bool:
        """Whether an unauthenticated client may modify this znode."""
        rules, _ = await self._future(lambda: self._client.get_acls_async(path))
        return any(rule.id.scheme == "world" and rule.perms & Permissions.WRITE for rule in rules)

    async def multi(self, changes: Sequence[Change]) -> list[Any]:
        """Apply the changes atomically and return their results, or raise `Rejected`."""
        request = self._client.transaction()
        for change in changes:
            match change:
                case Create(path, data, ephemeral, shared):
                    request.create(path, data, OPEN_ACL_UNSAFE if shared else None, ephemeral=ephemeral)
                case SetData(path, data, version):
                    request.set_data(path, data, version)
                case Remove(path, version):
                    request.delete(path, version)
                case Check(path, version):
                    request.check(path, version)
        results = await self._future(request.commit_async)
        for index, result in enumerate(results):  # kazoo does not raise them
            if isinstance(result, Exception) and not isinstance(result, (RolledBackError, RuntimeInconsistency)):
                raise Rejected(index, result)
        return list(results)

    async def close(self) -> None:
        """End the session, so that ZooKeeper releases it immediately."""
        self._closed = True
        if self._zxid_reset_timer is not None:
            self._zxid_reset_timer.cancel()
        if self._restarting is not None:
            await asyncio.gather(self._restarting, return_exceptions=True)
        await asyncio.to_thread(_end, self._client)

    def _future(self, request: Callable[[], Any]) -> asyncio.Future[Any]:
        if not self._connected.is_set():  # kazoo would keep the request for a later connection
            lost = self._loop.create_future()
            lost.set_exception(ConnectionLoss())
            lost.exception()
            return lost
        future: asyncio.Future[Any] = request().future
        self._outstanding.add(future)
        future.add_done_callback(self._outstanding.discard)
        return future

    def _watch(self, changed: Callable[[], None] | None) -> Callable[[Any], None] | None:
        """Wrap a watch callback. kazoo also fires it on disconnection, since changes are missed until reconnection."""
        return None if changed is None else lambda event: _call(self._loop, changed)

    def _start(self) -> Any:
        address = self._address()
        handler = _Handler(self._loop, address)
        retry = KazooRetry(max_tries=-1, delay=0.05, max_delay=1.0, sleep_func=handler.sleep_func)
        self.hosts = address.hosts
        client = KazooClient(
            timeout=SESSION_S,
            client_id=self._id,
            handler=handler,
            connection_retry=retry,
            logger=_SILENT,
            **address.options(),
        )
        client.add_listener(lambda state: _call(self._loop, self._change, state, client.client_state, client.client_id))
        client.start_async()
        return client

    def _change(self, state: str, detail: str, id: tuple[int, bytes] | None) -> None:
        if state == KazooState.CONNECTED:
            self._id, self.refusal = id, ""
            self.connections += 1
            self._connected.set()
            if self._zxid_reset_timer is not None:
                self._zxid_reset_timer.cancel()
            return
        self._connected.clear()
        if self._closed:
            return
        self._schedule_zxid_reset()
        if detail == KeeperState.AUTH_FAILED:
            self.refusal = "invalid user name or password"
        if state == KazooState.LOST:  # kazoo drops requests that are made while it drains its queue
            for future in tuple(self._outstanding):
                future.set_exception(ConnectionLoss())
                future.exception()
        if detail in (KeeperState.AUTH_FAILED, KeeperState.CLOSED):
            self._restarting = self._loop.create_task(self._restart())

    def _schedule_zxid_reset(self) -> None:
        if self._zxid_reset_timer is not None:
            self._zxid_reset_timer.cancel()
        self._zxid_reset_timer = self._loop.call_later(ALONE_S, self._forget)

    def _forget(self) -> None:
        """Reset the zxid, so that restored servers accept this client. The session's users detect the restore."""
        self._client.last_zxid = 0
        self._schedule_zxid_reset()

    async def _restart(self) -> None:
        """Replace a client that has given up. The address is re-read, as the password may have changed."""
        await asyncio.to_thread(_end, self._client)
        while not self._closed:
            await asyncio.sleep(RESTART_S)
            try:
                self._client = self._start()
                return
            except Error as error:
                self.refusal = error.message


_SILENT = logging.getLogger("headworks.zookeeper")
_SILENT.addHandler(logging.NullHandler())
_SILENT.propagate = False


def refusal(reason: Exception) -> Error:
    """The error to report when ZooKeeper rejects a valid request."""
    if isinstance(reason, NoAuthError):
        hint = "use the credentials that the store was created with"
        return Denied("cannot use the store: ZooKeeper denied access", hint=hint)
    return Unavailable(
        f"cannot use the store: ZooKeeper returned {type(reason).__name__}", hint="see the ZooKeeper log"
    )


def _translated(error: Exception) -> Exception:
    if isinstance(error, LOST):
        error = ConnectionLoss()
    elif not isinstance(error, EXPECTED_ERRORS):
        error = refusal(error)
    return error


def _end(client: Any) -> None:
    client.stop()
    client.close()


def _call(loop: asyncio.AbstractEventLoop, function: Callable[..., None], *arguments: Any) -> None:
    """Schedule a call on the event loop from any thread."""
    try:
        loop.call_soon_threadsafe(function, *arguments)
    except RuntimeError:
        pass  # the event loop has ended, and all callers with it
