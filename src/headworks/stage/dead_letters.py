"""Dead letters of a stage: records that could not be processed, in the topic `SOURCE.dlq`.

That topic must take what a target has refused for its size or its time: otherwise one record would stop the stage.
"""

from __future__ import annotations

import re

from headworks.errors import Refused
from headworks.streams.client import dead_letters
from headworks.streams.client.interface import KafkaClient, RecordProducer
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol import error_codes
from headworks.unit.topics import make_dead

SPARE_BYTES = 64 * 1024  # for what a batch has beside its record
_NOT_IN_TOPICS = re.compile(r"[^A-Za-z0-9._-]")


class DeadLetters:
    """`source`: the topic or table that the stage reads. `group`: names the stage and its target."""

    def __init__(self, client: KafkaClient, source: str, group: str) -> None:
        self._client, self._source, self._group = client, source, group
        self._topic = _NOT_IN_TOPICS.sub("_", source) + dead_letters.DEAD
        self._producer: RecordProducer | None = None

    def add(self, partition: int, record: Record, reason: str) -> None:
        """Write one; it is durable when this returns."""
        letter = dead_letters.dead(record, (self._source, partition), self._group, 1, reason)
        try:
            self._append(letter)
        except Refused as error:
            self._producer = None
            if error.code == f"kafka_{error_codes.MESSAGE_TOO_LARGE}":
                self._client.change_configs(self._topic, {"max.message.bytes": str(_size_bytes(letter) + SPARE_BYTES)})
            elif error.code == f"kafka_{error_codes.INVALID_TIMESTAMP}":
                time = (f"{dead_letters.DEAD_HEADER}time", str(letter.timestamp_ms).encode())
                letter = letter._replace(headers=(*letter.headers, time), timestamp_ms=0)
            else:
                raise
            self._append(letter)

    def _append(self, letter: Record) -> None:
        if self._producer is None:
            make_dead(self._client, self._topic)
            self._producer = self._client.producer()
        self._producer.append(self._topic, [letter])

    def close(self) -> None:
        """Disconnect."""
        self._producer = None
        self._client.close()


def _size_bytes(record: Record) -> int:
    parts = (record.key, record.value, *(part for header in record.headers for part in header))
    return sum(len(part) for part in parts if part)
