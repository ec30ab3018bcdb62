"""Writes dead letters, for units, stages and `hw topic tail --group`.

A dead-letter topic must accept records of any size or timestamp; otherwise one record could block its consumer.

Read next: `dead_letters.py`, which defines the format.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from headworks.errors import Conflict, Refused, Unavailable
from headworks.streams.client.dead_letters import DEAD_HEADER
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import KafkaClient, RecordProducer, Transactions
from headworks.streams.client.topics import create
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol import error_codes

RETENTION_BYTES = 256 * 1024 * 1024  # only in the embedded broker, which reports what it deletes
SPARE_BYTES = 64 * 1024  # batch overhead
HEADER_BYTES = 10  # for the lengths of a name and a value
LIMIT_BYTES_MIN = 1024 * 1024  # producers make batches of small records up to this size
PAUSES_S = (0.0, 0.0, 0.0, 0.5, 1.0, 2.0)  # after each failure, because a new limit reaches the brokers with a delay
TOO_LARGE, WRONG_TIME = (f"kafka_{code}" for code in (error_codes.MESSAGE_TOO_LARGE, error_codes.INVALID_TIMESTAMP))
# librdkafka skips the sequence numbers of refused records, so the next transaction fails, too. The one after it works.
AFTER_REFUSAL = "librdkafka-152"
Letters = Mapping[str, Sequence[Record]]  # by their topic


class DeadLetterTopics:
    """The dead-letter topics of one cluster. Missing ones are created without a time limit."""

    def __init__(self, client: KafkaClient) -> None:
        self._client = client
        self._producer: RecordProducer | None = None
        self._existing_topics: set[str] = set()

    def write(self, topic: str, *letters: Record) -> None:
        """Write dead letters durably."""
        self._write({topic: letters}, self._append, self.reset)

    def write_in(self, transaction: Transactions, letters: Letters) -> None:
        """Write dead letters in a transaction, which must still be empty, because a rejection aborts it."""
        self._write(letters, transaction.append, transaction.abort)

    def reset(self) -> None:
        """Make the next write use a new producer and check again that its topic exists."""
        self._producer, self._existing_topics = None, set()

    def _append(self, topic: str, letters: Sequence[Record]) -> None:
        if self._producer is None:
            self._producer = self._client.producer()
        self._producer.append(topic, letters)

    def _write(
        self, letters: Letters, append: Callable[[str, Sequence[Record]], object], undo: Callable[[], None]
    ) -> None:
        for topic in letters.keys() - self._existing_topics:
            self._client.persist(partial(create_dead_letter_topic, self._client, topic))
            self._existing_topics.add(topic)
        pauses_s = {topic: list(PAUSES_S) for topic in letters}
        while True:
            try:
                for topic, records in letters.items():
                    append(topic, records)
            except (Refused, Unavailable) as error:
                undo()
                if error.code not in (TOO_LARGE, WRONG_TIME, AFTER_REFUSAL) or not pauses_s[topic]:
                    raise
                if error.code == TOO_LARGE:
                    limit = max(LIMIT_BYTES_MIN, *map(_size_bytes, records)) + SPARE_BYTES
                    self._client.persist(partial(self._client.change_configs, topic, {"max.message.bytes": str(limit)}))
                elif error.code == WRONG_TIME:
                    letters = {**letters, topic: [_with_time_as_header(letter) for letter in records]}
                time.sleep(pauses_s[topic].pop(0))
            else:
                return


def create_dead_letter_topic(client: KafkaClient, topic: str) -> None:
    """Create the topic unless it exists."""
    if topic not in client.topics():
        with suppress(Conflict):
            limit = {"retention.bytes": str(RETENTION_BYTES)} if isinstance(client, EmbeddedClient) else {}
            create(client, topic, 1, {"retention.ms": "-1", **limit})


def _with_time_as_header(letter: Record) -> Record:
    if not letter.timestamp_ms:
        return letter
    header = (f"{DEAD_HEADER}time", str(letter.timestamp_ms).encode())
    return letter._replace(headers=(*letter.headers, header), timestamp_ms=0)


def _size_bytes(record: Record) -> int:
    headers = sum(HEADER_BYTES + len(name) + len(value or b"") for name, value in record.headers)
    return len(record.key or b"") + len(record.value or b"") + headers
