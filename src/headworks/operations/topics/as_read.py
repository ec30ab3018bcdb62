"""Converts records to the current version of their topic's schema, as consumers receive them.

Used by `hw topic tail` and `hw stage try`. Read next: `records/conversion.py`.
"""

import time
from collections.abc import Callable, Iterable, Iterator

import msgspec

from headworks.client import Client
from headworks.client.responses import Topics
from headworks.errors import Error, Refused
from headworks.model.specs import TopicSpec
from headworks.records.conversion import ReadRecords
from headworks.streams.log.record_batch import Record

REFRESH_INTERVAL_S = 30.0  # how often `tail -f` refreshes the topic's declaration


class TopicReader:
    """Converts the records of one topic. `topics_info` is the response of `GET /v1/topics`."""

    def __init__(self, client: Client, name: str, topics_info: Topics) -> None:
        self._client, self._name = client.at_once(), name
        self._records = ReadRecords()
        self._update_spec(topics_info)

    def _update_spec(self, topics_info: Topics) -> None:
        declared = topics_info["topics"].get(self._name)
        self.spec = None if declared is None else msgspec.convert(declared, TopicSpec)
        self._refreshed_at = time.monotonic()

    def convert(self, record: Record) -> Record:
        """Convert a record to the current schema version, or raise Refused."""
        if time.monotonic() - self._refreshed_at > REFRESH_INTERVAL_S:
            self._refresh()
        try:
            return self._records.converted(record, self.spec)
        except Refused:  # the declaration may have just changed for this record
            self._refresh()
            return self._records.converted(record, self.spec)

    def _refresh(self) -> None:
        """Reload the declaration. While the platform is unavailable, the last one is kept."""
        try:
            self._update_spec(self._client.fetch(Topics, "GET", "/v1/topics"))
        except Error:
            self._refreshed_at = time.monotonic()

    def convert_all(
        self, records: Iterable[tuple[int, Record]], report: Callable[[str], object]
    ) -> Iterator[tuple[int, Record]]:
        """Convert (partition, record) pairs. Those that fail are skipped and reported to `report`."""
        for partition, record in records:
            try:
                yield partition, self.convert(record)
            except Refused as error:
                report(f"record {record.offset} would be dead-lettered: {error.message}")
