"""The shared part of targets that cannot store a position. It is the stage's consumer group in the source instead,
committed after the records are accepted, so delivery is at least once.
"""

import math
import time
from collections import Counter
from collections.abc import Mapping, Sequence

from headworks.connector_api.claims import digest
from headworks.errors import Refused, Unavailable
from headworks.foundation.durations import duration
from headworks.model.stage.positions import Position
from headworks.stage.kafka import notes
from headworks.stage.positions.topic_slots import committed_positions
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record


class GroupTarget:
    """`Target`; subclasses implement `send`. Records must have the offsets of their source records."""

    delay_s, takes_several, throttled_until = 0.0, False, 0.0

    def __init__(self, route: Route) -> None:
        self._route, self._client = route, route.client(route.source)
        self.written: dict[int, Position] = {}
        self._uncommitted: dict[int, Position] = {}
        self._topic = ""
        self._accepted: set[str] = set()  # ids that are not committed yet; a retry skips them
        self._expired_ids: set[str] = set()  # those of them that were too old to be sent
        self.expired = 0  # the source records of the last write that had such a result
        max_age = route.target.options.get("max_age")
        self._age_s_max = duration(max_age) if max_age else math.inf

    def send(self, partition: int, records: Mapping[str, Record]) -> None:
        """Deliver records, and add the id of each accepted one to `_accepted`.

        Call `lifetime_s` immediately before each attempt to send a record.
        """
        raise NotImplementedError

    def lifetime_s(self, id: str, record: Record) -> float:
        """The time until the record is older than `max_age`. If that is 0, it is done with and must not be sent.

        A timestamp further than that in the future reveals a wrong clock, so the record may be of any age.
        """
        age_s = time.time() - record.timestamp_ms / 1000
        if abs(age_s) < self._age_s_max:
            return self._age_s_max - max(0.0, age_s)
        self._accepted.add(id)
        self._expired_ids.add(id)
        return 0.0

    def open(self, source: str, partitions: Sequence[int]) -> dict[int, Position]:
        """See `Target`. Earlier processes are not fenced."""
        stored = committed_positions(self._client, self._route.source_group, source)
        self._topic, self.written = source, {number: stored[number] for number in partitions if number in stored}
        return self.written

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        self.expired = 0
        for partition, position in places.items():  # only one if there are records
            by_id = _by_id(records, f"{self._topic}-{digest(position.note)}-{partition}")
            if unsent := {name: record for name, record in by_id.items() if name not in self._accepted}:
                self.flush()  # so that a failure does not repeat earlier dead letters
                self.send(partition, unsent)
            self._uncommitted[partition] = position
            if records:  # filtered records share a later commit
                self.flush()
                self.expired = len({by_id[id].offset for id in self._expired_ids.intersection(by_id)})
                self._accepted.difference_update(by_id)
                self._expired_ids.difference_update(by_id)

    def tick(self) -> None:
        self.flush()

    def flush(self) -> None:
        while self._uncommitted:
            partition, position = self._uncommitted.popitem()
            offsets = {(self._topic, partition): position.offset}
            try:
                self._client.commit_offsets(self._route.source_group, offsets, f"{notes.HERE} {position.note}")
            except Refused as error:  # not the fault of a record
                raise Unavailable(error.message, hint=error.hint) from error
            self.written[partition] = position

    def close(self) -> None:
        self._uncommitted.clear()
        self._client.close()


def _by_id(records: Sequence[Record], prefix: str) -> dict[str, Record]:
    """A transform may produce several results at one offset."""
    results, by_id = Counter[int](), {}
    for record in records:
        by_id[f"{prefix}-{record.offset}-{results[record.offset]}"] = record
        results[record.offset] += 1
    return by_id
