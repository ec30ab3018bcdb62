"""The topics that stages derive from meters, and their outlets. The transforms and the readers are real."""

import json
import sys
from collections import defaultdict
from datetime import UTC

import pyarrow as pa

from headworks.history.files.parquet_columns import Columns
from headworks.model.history.reports import MeasureSpec
from headworks.model.records.field_types import FLOAT64, TEXT
from headworks.model.signals.spans import CollectingSource, Enrolment, Span
from headworks.model.signals.validity import Timing
from headworks.model.stage.specs import StageSpec
from headworks.records.doubtful_readings import poll_headers, with_nulls_marked
from headworks.records.typed_records import types_header
from headworks.stage.assemble import transform_of
from headworks.stage.offline.steps import WindowStep
from headworks.stage.transforms.fields import Interpreted
from headworks.stage.transforms.transform import Program, Unchanged
from headworks.streams.log.record_batch import Record
from support.plant_model.history import TOPIC, cells_by_key
from support.plant_model.meters import DURATION_S, INTERVAL_S
from support.plant_model.plant import epoch_ms
from support.signal_tables import MemoryHistory

FIELDS = {"kw": "float", "kwh": "float", "celsius": "float"}
POLL_TYPES = types_header(dict.fromkeys(FIELDS, FLOAT64) | {"quality": TEXT})
TO_WATTS = """
import json, sys
for line in sys.stdin:
    record = json.loads(line)
    kw = record["value"]["kw"]
    watts = kw * 1000 if isinstance(kw, float) else kw
    for name in sys.argv[1:]:
        print(json.dumps({"key": record["key"], "time": record["time"], "value": {name: watts}}))
"""
WITH_DEFAULT = """
import json, sys
for record in map(json.loads, sys.stdin):
    kw = record["value"]["kw"]
    print(json.dumps({"key": record["key"], "value": {"power": kw if isinstance(kw, float) else 0}}))
"""


def stored_records(meter):
    """The content of the first topic, in the order of arrival."""
    records = [
        Record(meter.key.encode(), json.dumps(item.members).encode(), (), epoch_ms(item.time_s))
        for item in meter.messages
    ]
    if meter.entry == "poller":
        nulls = ([name for name, value in item.members.items() if value is None] for item in meter.messages)
        pairs = zip(records, nulls, strict=True)
        return [record._replace(headers=POLL_TYPES + poll_headers("bad", names)) for record, names in pairs]
    is_device = meter.entry.startswith("device")
    if is_device:
        records = with_nulls_marked(records)
    if "fields" in meter.entry:
        fields = FIELDS | ({"quality": "good=192"} if meter.fault.name == "code" else {})
        records = applied(Interpreted(fields, UTC, Unchanged(), reads_devices=is_device), records)
    return list(records)


def applied(transform, records):
    result = transform.apply(TOPIC, 0, records)
    assert not result.failed
    return list(result.records)


def through_sql(sql, records):
    return applied(transform_of(StageSpec(source=TOPIC, targets=("derived",), sql=sql), ""), records)


def through_program(records, *names):
    """The program drops the headers and the quality, and writes the watts as one record for each of the `names`."""
    return applied(Program([sys.executable, "-S", "-c", TO_WATTS, *names]), records)


def through_careless_program(records):
    """The program omits the time and the headers, and writes 0 for anything but a number."""
    return applied(Program([sys.executable, "-S", "-c", WITH_DEFAULT]), records)


def through_window(sql, arrivals):
    """Windows of a minute, each of which closes at its end. `arrivals` has pairs of a time and a record."""
    sources = sources_of([record for _, record in arrivals])
    step = WindowStep(StageSpec(TOPIC, ("derived",), sql=sql, window_s=60), {}, None, sources)
    results, by_time = [], defaultdict(list)
    for time_s, record in arrivals:
        by_time[time_s].append(record)
    for time_s in [*sorted(by_time), max(by_time) + 60]:
        while step.has_due(epoch_ms(time_s)):
            results += step.close_oldest().records
        step.apply(0, by_time[time_s], epoch_ms(time_s))
    return results


def sources_of(records, interval_s=INTERVAL_S, window_s=None):
    """With `window_s`, the records have passed a program (0) or a window."""
    keys = sorted({record.key.decode() for record in records})
    enrolment = Enrolment(0, Timing("sampled", interval_s, 2.25 * interval_s), keys)
    topics = {TOPIC: "copied" if window_s is None else "reduced"}
    return [CollectingSource("main/in", topics, [Span(0, epoch_ms(2 * DURATION_S))], [enrolment], window_s=window_s)]


def report_cells(records, field, window_s=0):
    """The integral in each minute, by key and start."""
    area = MeasureSpec("area", "integral", field, 0.0, time_unit_s=1.0, follows_signal=True)
    return cells_by_key(records, sources_of(records, window_s=window_s), [area], DURATION_S)


def resampled(records, field, interval_s=INTERVAL_S):
    """The mean and the coverage of each minute, by key. Trends read the same segments."""
    by_key, rows = defaultdict(list), {}
    for record in records:
        by_key[record.key.decode()].append(record)
    for key, own in by_key.items():
        history = MemoryHistory(own, sources_of(own, interval_s), epoch_ms(DURATION_S))
        rows[key] = history.covered_rows([(key, field)], epoch_ms(0), epoch_ms(DURATION_S), every="1m")
    return {
        key: {(time_ms - epoch_ms(0)) // 1000: tuple(cells[:2]) for time_ms, *cells in own} for key, own in rows.items()
    }


def table_rows(records):
    """The rows that a query reads, by key."""
    rows = defaultdict(list)
    for row, record in zip(Columns(pa.schema([])).table(records).to_pylist(), records, strict=True):
        rows[row["key"]].append(row | {"time": (record.timestamp_ms - epoch_ms(0)) // 1000})
    return rows
