"""Requests in progress, and the registry of request handlers.

To register a handler:

    @handles(DeleteRecords)
    def delete_records(self, pending: PendingRequest) -> DeleteRecords.Response: …
"""

from collections.abc import Callable
from typing import Any, Protocol

from headworks.streams.protocol.api import Api, Chunks
from headworks.streams.protocol.frames import response_frame

HANDLERS: dict[type[Api], Callable[..., Any]] = {}


def handles[Method: Callable[..., Any]](api: type[Api]) -> Callable[[Method], Method]:
    """Register a handler, which returns the response, or None to respond later with `PendingRequest.answer`."""

    def mark(method: Method) -> Method:
        HANDLERS[api] = method
        return method

    return mark


def handlers_of(*parts: object) -> dict[type[Api], Callable[[PendingRequest], Any]]:
    """The registered handlers of these objects, as bound methods."""
    return {
        api: getattr(part, method.__name__)
        for part in parts
        for api, method in HANDLERS.items()
        if vars(type(part)).get(method.__name__) is method
    }


class Connection(Protocol):
    """The interface of a connection, as handlers see it."""

    closed: bool
    host: str  # of the client
    uid: int | None  # of the client; None if unknown or remote
    address: tuple[str, int]  # the advertised broker address; usually the one that this client connected to
    secure: bool  # uses TLS
    edge: Any  # the permissions of an edge node, an `access.BrokerUser`, or None
    login: Any  # a `login.Login` once authenticated, otherwise None
    exchange: Any  # the SASL exchange in progress

    def answered(self, pending: PendingRequest) -> None:
        """Send the response of this request. Call `pending.sent()` once it is sent or cannot be sent."""

    def fail(self, error: Exception) -> None:
        """Close the connection because of an error."""

    def on_close(self, call: Callable[[Any], None]) -> None:
        """Register a callback that receives the connection when it closes."""

    def limit_frames(self, bytes_max: int) -> None:
        """Refuse larger requests from now on."""

    def pause(self, wait_ms: int) -> None:
        """Start no further requests for `wait_ms`."""

    def close(self) -> None:
        """Close the connection."""


class PendingRequest:
    """A request in progress. `chunks` is None until there is a response, and empty if none is to be sent."""

    __slots__ = ("api", "chunks", "client", "connection", "correlation", "on_answer", "on_sent", "request", "version")

    def __init__(self, api: type[Api], version: int, correlation: int, client: str, connection: Connection) -> None:
        self.api, self.version, self.correlation, self.client, self.connection = (
            api,
            version,
            correlation,
            client,
            connection,
        )
        self.request: Any = None
        self.chunks: Chunks | None = None
        self.on_sent: Callable[[], None] | None = None
        self.on_answer: Callable[[int], None] | None = None  # called with the size of the response

    def answer(self, response: Any) -> None:
        """Send the response once all earlier requests on the connection have been answered."""
        if not self.connection.closed:
            body = self.api.write(response, self.version)
            self.chunks = response_frame(self.api, self.version, self.correlation, body)
            if self.on_answer:
                self.on_answer(sum(map(len, self.chunks)))
            self.connection.answered(self)
        else:
            self.sent()

    def sent(self) -> None:
        """Signal that the response no longer occupies memory."""
        call, self.on_sent = self.on_sent, None
        if call:
            call()

    def drop(self) -> None:
        """Complete the request without a response."""
        if not self.connection.closed:
            self.chunks = []
            self.connection.answered(self)
