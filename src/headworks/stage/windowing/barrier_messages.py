"""The exchange between a barrier and a stage whose source it cannot see, such as a table or another cluster.

Both messages are offset metadata on the topic between them, in two consumer groups named after the writing stage's
group, so that access rules for its prefix cover them:

    GROUP.barrier-request   partition 0                         {"token": 17, "poll_s": 6.0}
    GROUP.barrier-reply     the partitions of each instance     {"token": 17, "closed_ms": null, "heartbeat": …}

A reply confirms that the topic has everything that was waiting when the stage saw the token. Clocks are never compared.
Read next: `upstream.py` sends requests, `barrier_responder.py` replies.
"""

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from headworks.streams.client.interface import KafkaClient
from headworks.streams.declared_readers import BARRIER_REPLY, BARRIER_REQUEST


class Request(msgspec.Struct, frozen=True):
    """`token` grows with each request. `poll_s`: how often the stage should check for the next one."""

    token: int = 0
    poll_s: float = 0.0


class Reply(msgspec.Struct, frozen=True):
    """`closed_ms`: records from this event time on are still in open windows. `heartbeat` differs in each reply."""

    token: int = 0
    closed_ms: int | None = None
    heartbeat: int = 0


_SUFFIXES = {Request: BARRIER_REQUEST, Reply: BARRIER_REPLY}


class Mailbox:
    """The messages of one stage that writes to a topic."""

    def __init__(self, client: KafkaClient, topic: str, group: str) -> None:
        self.client, self.topic, self.group = client, topic, group

    def request(self) -> Request:
        """The latest request; its token is 0 if there is none."""
        return next(iter(self._read(Request)), Request())

    def replies(self) -> list[Reply]:
        """The latest reply of each instance; empty if the stage has not registered."""
        return self._read(Reply)

    def send(self, message: Request | Reply, partitions: Iterable[int] = (0,)) -> None:
        """Replace the previous message of this kind."""
        if offsets := {(self.topic, partition): 0 for partition in partitions}:
            group = self.group + _SUFFIXES[type(message)]
            self.client.commit_offsets(group, offsets, msgspec.json.encode(message).decode())

    def _read[Message: (Request, Reply)](self, kind: type[Message]) -> list[Message]:
        messages = []
        for (topic, _), committed in sorted(self.client.committed(self.group + _SUFFIXES[kind]).items()):
            if topic == self.topic:
                with suppress(msgspec.DecodeError):  # someone has reset the group
                    messages.append(msgspec.json.decode(committed.metadata, type=kind))
        return messages
