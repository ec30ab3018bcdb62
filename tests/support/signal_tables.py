"""Exports of records in memory, through the real reader of signals."""

from types import SimpleNamespace

import msgspec

from headworks.historian.exports.files import LIMITS
from headworks.historian.exports.request import ExportRequest, checked
from headworks.historian.exports.table import read_table
from headworks.historian.reports.running import finished
from headworks.history.series.points import Rules, Wanted
from headworks.history.series.reader import SeriesReader, Sources
from headworks.history.series.record_points import record_points
from headworks.history.series.segments import Validity
from headworks.history.series.spool import Spool
from headworks.signals.timelines import Timelines
from support.reports import SHIFTS

TOPIC = "readings"
PLATFORM = SimpleNamespace(zone="Europe/Berlin", shifts=SHIFTS, units={}, topics={})


class MemoryHistory:
    """The `records` of a topic without an archive, with their collecting `sources`."""

    def __init__(self, records, sources, now_ms):
        self._records, self._now_ms = records, now_ms
        self._timelines = Timelines(sources, TOPIC)

    def reader(self, signals, period):
        spool, rules = Spool(), Rules(null_marking_keys=frozenset(self._timelines.null_marking_keys))
        spool.add(record_points(self._records, Wanted.of(signals), rules))
        period = range(period.start, min(period.stop, self._now_ms))
        return SeriesReader(Sources(spool), Validity(self._timelines), period, self._now_ms)

    def open(self, topic, signals, period):
        yield
        return self.reader(signals, period)

    def export(self, signals, parameters, limits=LIMITS["csv"]):
        """`signals` has pairs of key and field, or objects."""
        objects = [item if isinstance(item, dict) else {"key": item[0], "field": item[1]} for item in signals]
        fields = {"signals": [{"topic": TOPIC} | item for item in objects], **parameters}
        export = checked(msgspec.convert(fields, ExportRequest), PLATFORM, limits, self._now_ms / 1000)
        return export, finished(read_table(export, self.open))

    def rows(self, signals, start_ms, end_ms, **parameters):
        """Each has the time in milliseconds, and a value for each signal."""
        return [row[: 1 + len(signals)] for row in self.covered_rows(signals, start_ms, end_ms, **parameters)]

    def covered_rows(self, signals, start_ms, end_ms, **parameters):
        """`rows`, each with its coverage and its uncertain share if it is an interval."""
        _, table = self.export(signals, {"from": str(start_ms / 1000), "until": str(end_ms / 1000), **parameters})
        return [row for times_ms, columns in table.parts() for row in zip(times_ms, *columns, strict=True)]
