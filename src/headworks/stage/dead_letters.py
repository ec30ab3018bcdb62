"""Dead letters of a stage: records that could not be processed, in the topic `SOURCE.dlq`.

Read next: `streams/client/dead_letter_topics.py`, which writes them.
"""

import re
import time
from collections.abc import Callable, Sequence
from itertools import groupby

from headworks.connector_api.registry import SCHEMES
from headworks.connector_api.table_targets import is_table_pattern, upsert_key
from headworks.stage.route import Route
from headworks.streams.client import dead_letters
from headworks.streams.client.dead_letter_topics import DeadLetterTopics
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.records import cut
from headworks.streams.log.record_batch import Headers, Record
lazy from headworks.streams.client.overwrites import RECORD_KEY, Overwrites

_PLACEHOLDER = re.compile(r"\{([^{}/]+)\}")


def overwrites_in(route: Route) -> Overwrites | None:
    """How the records of a route replace each other: as upserted rows, as retained messages, or by compaction."""
    spec, target = route.spec, route.target
    if spec.window_s or not route.source.in_kafka:  # their records cannot be redriven into the target
        return None
    if route.same_cluster:
        fields: tuple[str, ...] = (RECORD_KEY,)
    elif SCHEMES[target.kind].is_database and ("upsert" in target.options or is_table_pattern(target.name)):
        fields = upsert_key(target.options.get("upsert", RECORD_KEY))
    elif target.options.get("retain") == "true":
        fields = tuple(_PLACEHOLDER.findall(target.resource))
    else:
        return None
    is_computed = bool(spec.program or spec.plugin) or any(_may_compute(spec.sql, name) for name in fields)
    return Overwrites(fields, is_computed and bool(fields), target.name if route.same_cluster else "")


def _may_compute(sql: str, field: str) -> bool:
    """Whether a query may name a result column like this, as in `number as id` or `trim(number) id`."""
    name = re.escape("key" if field == RECORD_KEY else field)
    before = re.findall(rf"""(\w+|[)'"])\s+["`]?{name}["`]?\s*(?:,|\bfrom\b|\))""", sql, re.IGNORECASE)
    return any(word.lower() not in ("select", "distinct", "by") for word in before)


class DeadLetters:
    """`DeadLetterQueue` in topics. `group` identifies the stage and its target. `report` records an incident,
    for dead-letter topics that `hw status` does not inspect. `marker`: the header for a source that is not a topic.
    """

    def __init__(
        self,
        client: KafkaClient,
        group: str,
        *,
        marker: str = "",
        report: Callable[[str], None] | None = None,
        overwrites: Overwrites | None = None,
    ) -> None:
        self._client, self._group, self._marker = client, group, marker
        self._overwrites = overwrites
        self._topics, self._report = DeadLetterTopics(client), report

    def add(self, source: str, partition: int, failures: Sequence[tuple[Record, str]]) -> None:
        headers: Headers = ((self._marker, source.encode()),) if self._marker else ()
        headers += self._overwrites.headers if self._overwrites else ()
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
