"""Dead letters of a stage: records that could not be processed, in the topic `SOURCE.dlq`.

Read next: `streams/client/dead_letter_topics.py`, which writes them.
"""

import time
from collections.abc import Callable, Sequence
from itertools import groupby

from headworks.streams.client import dead_letters
from headworks.streams.client.dead_letter_topics import DeadLetterTopics
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.records import cut
from headworks.streams.log.record_batch import Record


class DeadLetters:
    """`DeadLetterQueue` in topics. `group` identifies the stage and its target. `report` records an incident,
    for dead-letter topics that `hw status` does not inspect. `marker`: the header for a source that is not a topic.
    """

    def __init__(
        self, client: KafkaClient, group: str, *, marker: str = "", report: Callable[[str], None] | None = None
    ) -> None:
        self._client, self._group, self._marker = client, group, marker
        self._topics, self._report = DeadLetterTopics(client), report

    def add(self, source: str, partition: int, failures: Sequence[tuple[Record, str]]) -> None:
        headers = ((self._marker, source.encode()),) if self._marker else ()
        topic, now_ms = dead_letters.topic_for(source), time.time() * 1000
        letters = [
            dead_letters.dead(record, (source, partition), self._group, 1, reason) for record, reason in failures
        ]
        letters = [letter._replace(headers=(*letter.headers, *headers)) for letter in letters]
        # A refused write is repeated as a whole, without timestamps if those were the reason. So each write is one
        # batch, and future timestamps stay apart from the others.
        for _, alike in groupby(letters, lambda letter: letter.timestamp_ms > now_ms):
            for batch in cut(list(alike)):
                self._topics.write(topic, *batch)
        if self._report is not None:
            self._report(f"records were sent to the dead-letter topic {topic}")

    def close(self) -> None:
        """Disconnect."""
        self._topics.reset()
        self._client.close()
