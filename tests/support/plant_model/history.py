"""The history of a plant: its collection spans, and reports on its records, in process and in simulated time.

The feed, the device table, the recorder of spans, the conversion to columns and the report are real. This module
replaces the connector, the topic and the files of the system process.
"""

import json
import tempfile
from collections import defaultdict
from datetime import UTC
from pathlib import Path

import msgspec
import pyarrow as pa
import pyarrow.parquet as pq
from msgspec.structs import replace

from headworks.historian.reports.running import finished
from headworks.history.files.parquet_columns import Columns
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.reports.computing import compute
from headworks.history.reports.periods import Calendar
from headworks.history.reports.readings import StoredDays
from headworks.history.reports.tallies import History
from headworks.model.history.reports import ReportSpec
from headworks.model.signals.device_readings import SourceStatus
from headworks.model.signals.spans import CollectingSources
from headworks.records.event_order import HISTORICAL, RETAINED
from headworks.signals.collection_log import CollectionLog, CollectionRecorder
from headworks.signals.collection_topics import TopicGraph
from headworks.signals.labels import TopicLabels
from headworks.signals.states import StageDevices, StageSettings
from headworks.stage.signals.feed import DeviceFeed
from headworks.streams.log.record_batch import Record
from support.plant_model.plant import epoch_ms
from support.reports import objects

TOPIC = "readings"
HEARTBEAT_S, SAVE_S, ORIGIN_S = 10, 60, 1000
GRAPH = TopicGraph((), shares_topics=False)


def key_of(plant, key):
    """Many plants share one topic."""
    return f"{plant.seed}/{key}"


def record_of(plant, stored):
    key, headers = key_of(plant, stored.key).encode(), (RETAINED,) if stored.is_retained else ()
    headers += (HISTORICAL,) * stored.is_historical
    return Record(key, json.dumps(stored.fields).encode(), headers, epoch_ms(stored.time_s))


def declares_interval(plant):
    return plant.source.protocol == "mqtt" and plant.seed // 14 % 2


def is_behind_edge_node(plant):
    return plant.seed // 28 % 2


class Collector:
    """Records the spans of a plant. A crash loses everything since the last save."""

    def __init__(self, plant):
        self._plant, self._now_s = plant, 0
        self._saved, self._copy = msgspec.json.encode(CollectionLog()), CollectionLog()
        self._recorder = self._devices = None
        self._stored = defaultdict(list)
        for stored in plant.records:
            self._stored[stored.stored_s].append(record_of(plant, stored))

    def run_until(self, end_s):
        """The sources that a report sees at this time."""
        plant = self._plant
        bounds = (time_s for downtime in plant.downtimes for time_s in downtime.period)
        times = {*range(0, end_s, HEARTBEAT_S), *self._stored, *bounds, end_s}
        for self._now_s in sorted(time_s for time_s in times if self._now_s <= time_s <= end_s):
            self._turn(self._stored.pop(self._now_s, []))
        if self._recorder is None:
            self._recorder = CollectionRecorder(self._loaded(), epoch_ms(end_s))
            sources, self._recorder = self._sources(), None
            return sources
        return self._sources()

    def _sources(self):
        self._enrol()
        log = self._recorder.log
        if is_behind_edge_node(self._plant):
            self._deliver()
            log = self._copy
        return msgspec.json.decode(msgspec.json.encode(log), type=CollectionLog).sources.values()

    def _turn(self, records):
        downtime = self._plant.downtime_at(self._now_s)
        if downtime is not None and downtime.kind != "outage":
            if self._recorder is not None and downtime.kind == "stop":
                self._feed.stop()
                self._report()
                self._save()
            self._recorder = None
            return
        if self._recorder is None:
            self._start()
        self._connected_s = 0.0 if downtime else self._connected_s or self._monotonic()
        self._feed.observe(self._status())
        if records:
            self._feed.add(records)
        self._report()
        if self._now_s >= self._save_at_s:
            self._save()
            self._deliver()

    def _start(self):
        self._recorder = CollectionRecorder(self._loaded(), epoch_ms(self._now_s))
        self._feed, self._confirmed = DeviceFeed(TOPIC, "mqtt", {}, self._monotonic), 0
        self._connected_s, self._save_at_s = 0.0, self._now_s + 1

    def _status(self):
        source = self._plant.source
        status = SourceStatus(outage="" if self._connected_s else "no connection", connected_s=self._connected_s)
        if source.protocol != "mqtt":
            status = replace(status, is_exhaustive=True, every_s=source.interval_s)
            status = replace(status, reports_changes=not source.interval_s)
        recovery = "history" if source.has_device_time else "values"
        return replace(status, recovery=recovery if source.is_persistent and self._now_s else "none")

    def _report(self):
        update = self._feed.update_after(self._confirmed)
        if self._devices is None:
            declared_s = (self._plant.source.interval_s or -1) if declares_interval(self._plant) else 0
            self._devices = StageDevices(update, StageSettings(interval_s=declared_s))
        self._devices.apply(update)
        self._confirmed = self._devices.header.after
        self._recorder.observe(self._name, self._devices, self._monotonic(), epoch_ms(self._now_s))

    def _enrol(self):
        self._recorder.enrol({self._name: self._devices}, GRAPH, epoch_ms(self._now_s))

    def _save(self):
        self._enrol()
        self._saved, self._save_at_s = msgspec.json.encode(self._recorder.log), self._now_s + SAVE_S

    def _deliver(self):
        """As a server does after a check-in."""
        log = self._recorder.log
        if log.revision == self._copy.revision:
            self._copy.extend(log.alive_ms)
        else:
            changes = CollectingSources(log.changes_after(self._copy.revision), log.revision)
            self._copy.merge(msgspec.json.decode(msgspec.json.encode(changes), type=CollectingSources))

    def _loaded(self):
        return msgspec.json.decode(self._saved, type=CollectionLog)

    @property
    def _name(self):
        return f"main/in-{self._plant.seed}"

    def _monotonic(self):
        return ORIGIN_S + self._now_s


def cells_by_key(records, sources, measures, until_s):
    """The rows of a report per minute, by key and by the start of the minute in the plant's time."""
    result = result_of(ReportSpec("r", "r", TOPIC, tuple(measures), per="1m"), records, sources, 0, until_s)
    cells = defaultdict(dict)
    for cell in objects(result.cells):
        cells[cell["key"]][(cell["time"] - epoch_ms(0)) // 1000] = cell
    return cells


def result_of(report, records, sources, from_s, until_s, *, shifts=(), **options):
    calendar = Calendar(UTC, shifts, report.day_starts_minute)
    starts = calendar.starts(report.per, range(epoch_ms(from_s), epoch_ms(until_s)))
    with tempfile.TemporaryDirectory() as scratch:
        pq.write_table(Columns(pa.schema([])).table(records), path := Path(scratch, "records"))
        history = History(StoredDays(None, [path], ANY_TIME), [], TopicLabels(), sources=sources)
        steps = compute(report, calendar, starts, history, now_ms=epoch_ms(until_s), scratch=Path(scratch), **options)
        return finished(steps)
