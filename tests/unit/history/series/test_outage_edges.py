"""Validity is exact to the reading around an outage, although the spans are not. A metric changes every 200 ms."""

from math import isnan

import pytest

from headworks.historian.exports.resampling import Changes, resampler_for
from headworks.history.series.points import Signal
from support.history import at
from support.reports import measure, objects, of_rows, report_of
from support.spans import source
from support.trends import segments

STOP, PERIOD = at(1) + 60_000, range(at(1), at(1) + 180_000)


def readings(*periods):
    times_ms = [time_ms for start_ms, end_ms in periods for time_ms in range(start_ms, end_ms, 200)]
    return [{"key": "a", "time": time_ms, "v": float(number)} for number, time_ms in enumerate(times_ms)]


def seconds(method, parts):
    resampler = resampler_for(method, range(PERIOD.start, PERIOD.stop + 1, 1000), "number", float)
    resampler.add(parts)
    return [not isnan(value) for value in resampler.finish()]


@pytest.mark.parametrize("evidence_age_ms", [0, 1000, 45_000])
@pytest.mark.parametrize("outage_ms", [7600, 60_000], ids=["quick restore", "frozen worker"])
def test_the_time_between_readings_counts_and_the_outage_does_not(history, tmp_path, evidence_age_ms, outage_ms):
    rows = readings((PERIOD.start, STOP), (STOP + outage_ms, PERIOD.stop))
    history.archive(*rows)
    spans = (PERIOD.start, STOP - evidence_age_ms), (STOP + outage_ms, at(3))
    parts = segments(history, Signal("a", "v"), PERIOD, sources=[source(*spans)])
    changes = Changes(PERIOD, float)
    changes.add(parts)
    assert changes.values_at(row["time"] for row in rows) == [row["v"] for row in rows]
    assert isnan(*changes.values_at([STOP + 1]))
    expected = [not 60 <= second < 60 + outage_ms // 1000 for second in range(180)]
    assert seconds("mean", parts) == seconds("last", parts) == expected

    report = report_of(measure("time_in", "v >= 0", follows_signal=True, time_unit_s=0.001), per="hour")
    (cell,) = objects(of_rows(rows, report, PERIOD, tmp_path, sources=[source(*spans)], now_ms=PERIOD.stop).cells)
    assert cell["time_in"] == len(PERIOD) - outage_ms - (200 if evidence_age_ms else 0)
