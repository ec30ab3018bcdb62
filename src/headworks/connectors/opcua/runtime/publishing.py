"""Receives the messages of a session's subscriptions, each once and in order.

This replaces the publish loop of asyncua, which hides failed requests and expects keep-alives at the requested interval
instead of the revised one. See OPC 10000-4, "Re-establishing connections".
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from asyncua import ua
from asyncua.ua.uaerrors import UaError, UaStatusCodeError

from headworks.connectors.opcua.runtime.changes import Changes, Message, parse_message, parse_published
from headworks.connectors.opcua.runtime.limits import status_of
from headworks.connectors.opcua.runtime.session import TIMEOUT_S, OpcUaSession, cancel_all, concerns_session

REQUESTS_MAX = 10  # in flight, and no more than one for each subscription
RETRY_S = 0.1
NUMBER_MAX = (1 << 32) - 1
REPUBLISHED_MAX = 1000  # remembered numbers


class MessageSequence:
    """Tracks the sequence numbers of one subscription's messages (OPC 10000-4, "Subscription model").

    Numbers start at 1 and wrap around to 1. A keep-alive has the number of the next message, and does not consume it.
    The server keeps each message for Republish until it is acknowledged, so only delivered messages are acknowledged.
    `expected` is the number of the next message to deliver.
    """

    def __init__(self, expected: int = 1) -> None:
        self.expected = expected
        self._republished = deque[int](maxlen=REPUBLISHED_MAX)

    def missing_before(self, number: int) -> int:
        """How many messages must be delivered before a message or keep-alive with this number."""
        ahead = (number - self.expected) % NUMBER_MAX
        return ahead if ahead < NUMBER_MAX // 2 else 0

    def accept_republished(self) -> None:
        """Note that Republish has returned the expected message."""
        self._republished.append(self.expected)
        self.expected = _following(self.expected)

    def accept(self, number: int) -> bool:
        """Note a published message. Returns False if Republish has already returned it.

        A server publishes no message twice, so any other old number means that it has restarted its numbering.
        """
        if number != self.expected and number in self._republished:
            self._republished.remove(number)
            return False
        self.expected = _following(number)
        return True


def _following(number: int) -> int:
    return number % NUMBER_MAX + 1


class MessagesLost(UaError):
    """The server cannot retransmit messages, so the latest values may be out of date."""

    def __init__(self, count: int) -> None:
        super().__init__("the server cannot retransmit lost changes")
        self.count = count


@dataclass
class _Stream:
    keep_alive_s: float
    heard_at: float = field(default_factory=time.monotonic)
    sequence: MessageSequence = field(default_factory=MessageSequence)


class PublishLoop:
    """Passes the changes of each message to `on_changes`, and none for a keep-alive."""

    def __init__(self, session: OpcUaSession, on_changes: Callable[[Changes], None]) -> None:
        self._session = session
        self._on_changes = on_changes
        self._streams: dict[int, _Stream] = {}  # by subscription id
        self._has_streams = asyncio.Event()
        self._acknowledgements: list[ua.SubscriptionAcknowledgement] = []  # for the next request
        self._requests_max = REQUESTS_MAX

    def add(self, subscription_id: int, keep_alive_s: float) -> None:
        """Receive a new subscription, which sends a message or a keep-alive at least at this interval."""
        self._streams[subscription_id] = _Stream(keep_alive_s)
        self._has_streams.set()

    def check_keep_alives(self) -> None:
        """Raise if a subscription has fallen silent."""
        now = time.monotonic()
        if any(now - stream.heard_at > 2 * stream.keep_alive_s + TIMEOUT_S for stream in self._streams.values()):
            raise UaError("the server has stopped publishing")

    async def recover(self) -> None:
        """Deliver the messages that were sent to a lost connection."""
        for subscription_id, stream in self._streams.items():
            while await self._republish(subscription_id):
                pass
            stream.heard_at = time.monotonic()

    async def run(self) -> None:
        """Receive until a request fails. A server with several threads can respond out of order."""
        await self._has_streams.wait()
        requests = list[asyncio.Task[tuple[int, Message]]]()
        try:
            while True:
                while len(requests) < min(len(self._streams), self._requests_max):
                    requests.append(asyncio.create_task(self._publish()))
                await asyncio.wait(requests, return_when=asyncio.FIRST_COMPLETED)
                completed = next(request for request in requests if request.done())
                requests.remove(completed)
                try:
                    subscription_id, message = completed.result()
                except UaStatusCodeError as error:
                    if status_of(error).name == "BadTooManyPublishRequests":
                        self._requests_max = max(1, len(requests))
                    elif status_of(error).name != "BadTimeout":
                        raise
                    await asyncio.sleep(RETRY_S)
                    continue
                if subscription_id in self._streams:  # the first keep-alive can arrive before `add`
                    await self._receive(subscription_id, message)
        finally:
            await cancel_all(requests)

    async def _publish(self) -> tuple[int, Message]:
        """The acknowledgements of a failed request are repeated, which is harmless if the server has received them."""
        request = ua.PublishRequest()
        request.Parameters.SubscriptionAcknowledgements = self._acknowledgements
        self._acknowledgements = []
        try:
            return parse_published(await self._session.send(request, timeout_s=0))
        except BaseException:
            self._acknowledgements += request.Parameters.SubscriptionAcknowledgements
            raise

    async def _receive(self, subscription_id: int, message: Message) -> None:
        stream = self._streams[subscription_id]
        stream.heard_at = time.monotonic()
        while missing := stream.sequence.missing_before(message.number):
            if not await self._republish(subscription_id):
                raise MessagesLost(missing)
        if message.is_keep_alive:
            self._on_changes(Changes([], [], []))
        elif stream.sequence.accept(message.number):
            self._deliver(subscription_id, message)

    async def _republish(self, subscription_id: int) -> bool:
        """Deliver the expected message, if the server has it. Small servers do not implement this service."""
        sequence = self._streams[subscription_id].sequence
        request = ua.RepublishRequest()
        request.Parameters.SubscriptionId = subscription_id
        request.Parameters.RetransmitSequenceNumber = sequence.expected
        try:
            message = parse_message(await self._session.send(request))
        except UaStatusCodeError as error:
            if concerns_session(error) or status_of(error).name == "BadSubscriptionIdInvalid":
                raise
            return False
        if message.is_keep_alive or message.number != sequence.expected:
            return False
        sequence.accept_republished()
        self._deliver(subscription_id, message)
        return True

    def _deliver(self, subscription_id: int, message: Message) -> None:
        self._on_changes(message.changes)
        acknowledgement = ua.SubscriptionAcknowledgement(subscription_id, message.number)
        self._acknowledgements.append(acknowledgement)
        if message.status != "Good":
            raise UaError(f"the server has ended the subscription ({message.status})")
