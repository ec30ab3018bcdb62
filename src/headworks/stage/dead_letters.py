"""Dead letters of a stage: records that could not be processed, in the topic `SOURCE.dlq`.

Read next: `streams/client/dead_letter_topics.py`, which writes them.
"""

from __future__ import annotations

from headworks.streams.client import dead_letters
from headworks.streams.client.dead_letter_topics import DeadLetterTopics
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record


class DeadLetters:
    """`source`: the topic or table that the stage reads. `group`: names the stage and its target."""

    def __init__(self, client: KafkaClient, source: str, group: str, *, is_table: bool = False) -> None:
        self._client, self._source, self._group = client, source, group
        self._headers = ((dead_letters.TABLE, source.encode()),) if is_table else ()
        self._topics = DeadLetterTopics(client)

    def add(self, partition: int, record: Record, reason: str) -> None:
        """Write one; it is durable when this returns."""
        letter = dead_letters.dead(record, (self._source, partition), self._group, 1, reason)
        letter = letter._replace(headers=(*letter.headers, *self._headers))
        self._topics.write(dead_letters.topic_for(self._source), letter)

    def close(self) -> None:
        """Disconnect."""
        self._topics.reset()
        self._client.close()
