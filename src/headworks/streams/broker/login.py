"""SASL authentication: SCRAM, and over TLS also PLAIN.

A client that must log in has LOGIN_S to do so, and is limited to small frames until then. A failed login gets a delayed
response and is disconnected. `authorizer.py` decides which clients must log in.
"""

import sys
from functools import partial
from hmac import compare_digest
from typing import NamedTuple
lazy from concurrent.futures import ThreadPoolExecutor  # a megabyte that most brokers do not need

from headworks.errors import Denied
from headworks.streams.access import AccessFile
from headworks.streams.broker.pending_request import Connection, PendingRequest, handles
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.frames import FRAME_BYTES_MAX
from headworks.streams.protocol.login import SaslAuthenticate, SaslHandshake
from headworks.streams.scram import HASHES, ScramExchange, ScramKeys, keys_of

PLAIN = "PLAIN"
CHECKED_AS = "SCRAM-SHA-256"  # the keys against which PLAIN passwords are verified
LOGIN_S = 10
LOGIN_FRAME_BYTES_MAX = 64 * 1024
FAILURE_MS = 300  # delays the response to a failed login, to slow down guessing
REPORT_MS = 10_000  # minimum interval between reports of failed logins


class Login(NamedTuple):
    """An authenticated user. The connection is closed if the password changes."""

    user: str
    keys: dict[str, ScramKeys]


class LoginHandler:
    """Authenticates connections and sets their `login`."""

    def __init__(self, access: AccessFile, loop: EventLoop) -> None:
        self._access, self._loop = access, loop
        self._checks: ThreadPoolExecutor | None = None  # for password checks, which take milliseconds each
        self._failed, self._reported_ms = 0, -REPORT_MS

    def expect(self, connection: Connection) -> None:
        """Limit the frame size and start the login timeout of a new connection."""
        connection.limit_frames(LOGIN_FRAME_BYTES_MAX)
        self._loop.at(self._loop.now_ms() + LOGIN_S * 1000, partial(self._expire, connection))

    @staticmethod
    def _expire(connection: Connection) -> None:
        if connection.login is None:
            connection.close()

    @handles(SaslHandshake)
    def sasl_handshake(self, pending: PendingRequest) -> SaslHandshake.Response:
        request: SaslHandshake.Request = pending.request
        connection, access = pending.connection, self._access.now
        if not access.users or connection.login is not None:
            return SaslHandshake.Response(error=error_codes.ILLEGAL_SASL_STATE)
        offered = [*HASHES, *([PLAIN] if connection.secure else [])]
        if pending.version == 0 or request.mechanism not in offered:
            error = error_codes.UNSUPPORTED_SASL_MECHANISM if pending.version else error_codes.UNSUPPORTED_VERSION
            return SaslHandshake.Response(error=error, mechanisms=offered)
        if request.mechanism == PLAIN:
            connection.exchange = PLAIN
        else:
            connection.exchange = ScramExchange(request.mechanism, partial(access.lookup, request.mechanism))
        return SaslHandshake.Response(mechanisms=offered)

    @handles(SaslAuthenticate)
    def sasl_authenticate(self, pending: PendingRequest) -> SaslAuthenticate.Response | None:
        request: SaslAuthenticate.Request = pending.request
        exchange = pending.connection.exchange
        if exchange is None:
            message = "cannot log in: no SASL mechanism was negotiated"
            return SaslAuthenticate.Response(error=error_codes.ILLEGAL_SASL_STATE, message=message)
        if exchange == PLAIN:
            pending.connection.exchange = None
            self._check_plain(pending, request.data)
            return None
        assert isinstance(exchange, ScramExchange)
        try:
            if not exchange.challenged:
                return SaslAuthenticate.Response(data=exchange.challenge(request.data))
            proof = exchange.prove(request.data)
        except Denied as error:
            self._refuse(pending, exchange.user, error.message)
            return None
        self._finish(pending, exchange.user, exchange.keys, proof)
        return None

    def _check_plain(self, pending: PendingRequest, data: bytes) -> None:
        """`data` holds the authorization identity (empty, or the user), user and password, separated by NUL."""
        parts = data.decode(errors="replace").split("\0")
        if len(parts) != 3 or parts[0] not in ("", parts[1]):
            self._refuse(pending, "", "malformed SASL/PLAIN message")
            return
        _, user, password = parts
        salt, keys = self._access.now.lookup(CHECKED_AS, user)

        def check() -> None:
            derived = keys_of(CHECKED_AS, password, salt)
            is_valid = keys is not None and compare_digest(derived.stored, keys.stored)
            self._loop.call(lambda: self._finish(pending, user, keys if is_valid else None, b""))

        if self._checks is None:
            self._checks = ThreadPoolExecutor(1, "passwords")
        self._checks.submit(check)

    def _finish(self, pending: PendingRequest, user: str, proven: ScramKeys | None, proof: bytes) -> None:
        """The password may have been changed, or the user removed, since the login began."""
        known = self._access.now.users.get(user)
        if known is not None and proven in known.keys.values():
            pending.answer(self._accept(pending, user, proof))
        else:
            self._refuse(pending, user, "invalid user name or password")

    def _accept(self, pending: PendingRequest, user: str, proof: bytes) -> SaslAuthenticate.Response:
        connection = pending.connection
        connection.login, connection.exchange = Login(user, self._access.now.users[user].keys), None
        connection.limit_frames(FRAME_BYTES_MAX)
        return SaslAuthenticate.Response(data=proof)

    def _refuse(self, pending: PendingRequest, user: str, reason: str) -> None:
        connection = pending.connection
        connection.exchange = None
        self._failed += 1
        if self._loop.now_ms() - self._reported_ms >= REPORT_MS:
            message = f"{self._failed} failed logins, most recently as {user[:100]!r} from {connection.host}: {reason}"
            print(message, file=sys.stderr, flush=True)
            self._failed, self._reported_ms = 0, self._loop.now_ms()

        def respond() -> None:
            pending.on_sent = lambda: self._loop.soon(connection.close)
            failed = error_codes.SASL_AUTHENTICATION_FAILED
            pending.answer(SaslAuthenticate.Response(error=failed, message=f"cannot log in: {reason}"))

        self._loop.at(self._loop.now_ms() + FAILURE_MS, respond)
