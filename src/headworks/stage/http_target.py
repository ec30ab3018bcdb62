"""A URL as a target. The position is the stage's consumer group in the source, committed after each 2xx response."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec

from headworks.errors import Refused, Unavailable
from headworks.stage import notes
from headworks.stage.http_endpoint import HttpEndpoint
from headworks.stage.interface import Position
from headworks.stage.positions.claims import digest
from headworks.stage.positions.topic_slots import committed_positions
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record
from headworks.streams.record_fields import RecordFields

JSON = "application/json"


class HttpTarget:
    """`Target` for a URL. Records must have the offsets of their source records."""

    delay_s, takes_several, throttled_until = 0.0, False, 0.0

    def __init__(self, route: Route) -> None:
        self._route, self._endpoint, self._client = route, HttpEndpoint(route.target), route.client(route.source)
        self.records_max = int(route.target.options.get("batch", 1))
        self.written: dict[int, Position] = {}
        self._uncommitted: dict[int, Position] = {}
        self._topic = ""
        self._accepted: set[str] = set()  # ids since the last commit; a retry skips them

    def open(self, source: str, partitions: Sequence[int]) -> dict[int, Position]:
        """See `Target`. Earlier processes are not fenced."""
        stored = committed_positions(self._client, self._route.source_group, source)
        self._topic, self.written = source, {number: stored[number] for number in partitions if number in stored}
        return self.written

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        for partition, position in places.items():  # only one if there are records
            unsent = self._unsent(records, f"{self._topic}-{digest(position.note)}-{partition}")
            for start in range(0, len(unsent), self.records_max):
                self._post(partition, dict(unsent[start : start + self.records_max]))
            self._uncommitted[partition] = position
        if records:  # filtered records share a later commit
            self.flush()
            self._accepted.clear()

    def _unsent(self, records: Sequence[Record], prefix: str) -> list[tuple[str, Record]]:
        """The records with their ids. A transform may produce several results at one offset."""
        results, unsent = Counter[int](), []
        for record in records:
            record_id = f"{prefix}-{record.offset}-{results[record.offset]}"
            results[record.offset] += 1
            if record_id not in self._accepted:
                unsent.append((record_id, record))
        return unsent

    def _post(self, partition: int, records: Mapping[str, Record]) -> None:
        if self._route.stopping.is_set():
            raise Unavailable("the stage is stopping")
        self.flush()  # so that a failure does not repeat earlier dead letters
        if "batch" in self._route.target.options:
            elements = (
                b'{"id":"%s",%s' % (record_id.encode(), RecordFields(partition, record).line(self._topic)[1:])
                for record_id, record in records.items()
            )
            body, headers = b"[%s]" % b",".join(elements), {"Content-Type": JSON}
        else:
            ((record_id, record),) = records.items()
            body = b"null" if record.value is None else record.value
            headers = {"Content-Type": _content_type(body), "Idempotency-Key": record_id}
        try:
            self._endpoint.post(body, headers)
        finally:
            self.throttled_until = self._endpoint.retry_at
        self._accepted.update(records)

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


def _content_type(body: bytes) -> str:
    try:
        msgspec.json.decode(body.decode(), type=msgspec.Raw)
    except UnicodeDecodeError:
        return "application/octet-stream"
    except (msgspec.DecodeError, RecursionError):
        return "text/plain; charset=utf-8"
    return JSON
