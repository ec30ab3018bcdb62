"""A stage source backed by a list, for testing real targets without a broker."""

import json
import threading
from collections.abc import Mapping, Sequence
from typing import Any

from headworks.errors import Error
from headworks.model.stage.positions import Position
from headworks.stage.delivery import Delivery
from headworks.stage.interface import Backlog, Batch, Ends, Target
from headworks.stage.transforms.transform import Transform, Unchanged
from headworks.streams.log.record_batch import Record

TIME_MS = 1_700_000_000_500


class ListedDeadLetters(dict[int, str]):
    """`DeadLetterQueue` that keeps the reasons by offset."""

    def add(self, source: str, partition: int, failures: Sequence[tuple[Record, str]]) -> None:
        self.update({record.offset: reason for record, reason in failures})

    def close(self) -> None:
        pass


class ListedSource:
    """A single-partition `Source` that returns `at_once` records per read, and sets `over` after the last."""

    name, lost, warning = "listed", 0, ""

    def __init__(self, values: Sequence[Any], at_once: int = 1000) -> None:
        self.records = [_record(value)._replace(offset=offset) for offset, value in enumerate(values)]
        self.dead = ListedDeadLetters()
        self.over, self._at_once = threading.Event(), at_once

    def open(self) -> list[int]:
        return [0]

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        return {0: Position(0), **known}

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        records = self.records[places[0].offset :][: self._at_once]
        positions = [Position(record.offset + 1) for record in records]
        if not records:
            self.over.set()
        return [Batch(0, records, positions, positions[-1])] if records else []

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        return {0: self.backlog(places).records > 0}

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        return Backlog(len(self.records) - places.get(0, Position(0)).offset)

    def keep(self, places: Mapping[int, Position]) -> None:
        pass

    def close(self) -> None:
        pass


def _record(value: Any) -> Record:
    if isinstance(value, Record):
        return value
    return Record(b"k", value if value is None or isinstance(value, bytes) else json.dumps(value).encode(), (), TIME_MS)


class _Impatient(Delivery):
    def _report(self, error: Error, failures: int) -> None:
        raise error


def deliver(source: ListedSource, target: Target, transform: Transform | None = None) -> dict[int, str]:
    """Deliver all records, and return the dead letters with their reasons. Raises errors that a stage would retry."""
    try:
        _Impatient("target", Ends(source, target, source.dead), transform or Unchanged()).run(source.over)
    finally:
        target.close()
    return source.dead
