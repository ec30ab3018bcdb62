"""Computes reports in process, and by a naive reference that reads every row and shares no code with the product."""

import math
from collections import defaultdict
from datetime import datetime
from itertools import pairwise
from operator import itemgetter
from zoneinfo import ZoneInfo

import pyarrow.parquet as pq

from headworks.historian.reports.running import ComputedReport, finished
from headworks.history.files.loaded_timings import load_sources
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.reports.computing import compute
from headworks.history.reports.periods import Calendar
from headworks.history.reports.readings import StoredDays
from headworks.history.reports.tallies import History
from headworks.model.history.reports import MeasureSpec, ReportSpec, ShiftSpec
from headworks.signals.labels import TopicLabels
from support.history import table_of

BERLIN = ZoneInfo("Europe/Berlin")
SHIFTS = (ShiftSpec("early", 360), ShiftSpec("late", 840), ShiftSpec("night", 1320))
MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000
EPOCH = 14 * DAY
FOREVER = 0.0


def local(text):
    return round(datetime.fromisoformat(text).replace(tzinfo=BERLIN).timestamp() * 1000)


def measure(kind, expression="v", hold_s=FOREVER, name=None, **settings):
    return MeasureSpec(name or kind, kind, expression, hold_s, **settings)


def report_of(*measures, **settings):
    return ReportSpec("r", "A report", "readings", measures, **settings)


def computed(history, report, start_ms, end_ms, *, gaps=(), now_ms=None, labels=None, **options):
    """`history` is an `ArchivedTopic`."""
    calendar = Calendar(BERLIN, SHIFTS, report.day_starts_minute)
    starts = calendar.starts(report.per, range(start_ms, end_ms))
    snapshot = history.snapshot()
    days, loads = StoredDays(snapshot, [], ANY_TIME), list(load_sources(snapshot.journal.timings, report.topic))
    source = History(days, gaps, labels or TopicLabels(), sources=loads)
    steps = compute(
        report, calendar, starts, source, now_ms=now_ms or local("2027-01-01"), scratch=history.path.parent, **options
    )
    return ComputedReport(report, calendar, range(starts[0], starts[-1]), finished(steps))


def of_rows(rows, report, span, scratch, *, calendar=None, gaps=(), now_ms=None, sources=(), **options):
    """The result for rows in memory, which needs no broker."""
    calendar = calendar or Calendar(BERLIN, SHIFTS, report.day_starts_minute)
    pq.write_table(table_of(rows), path := scratch / "rows.parquet")
    source = History(StoredDays(None, [path], ANY_TIME), gaps, TopicLabels(), sources=sources)
    starts = calendar.starts(report.per, span)
    now_ms = now_ms or local("2027-01-01")
    return finished(compute(report, calendar, starts, source, now_ms=now_ms, scratch=scratch, **options))


def objects(table):
    return [dict(zip((column.name for column in table.columns), row, strict=True)) for row in table.rows]


def cells_of(history, report, start_ms, end_ms, **options):
    return objects(computed(history, report, start_ms, end_ms, **options).result.cells)


# --- the reference. Readings are the sorted (time, value) of one key; a bad one has NaN.


def overlap(start, end, period):
    return max(0, min(end, period.stop) - max(start, period.start))


def held_spans(readings, hold_ms, gaps):
    spans = []
    for (start, value), (following, _) in pairwise([*readings, (math.inf, None)]):
        edges = [edge for gap in gaps for edge in (gap.start, gap.stop) if edge > start]
        if not math.isnan(value):
            spans.append((start, min(following, start + hold_ms, *edges), value))
    return spans


def reference_cells(spec, readings, periods, gaps):
    """For each period: the value, the covered milliseconds, and the guesses about a counter."""
    good = [reading for reading in readings if not math.isnan(reading[1])]
    spans, steps = held_spans(readings, spec.hold_ms, gaps), {}
    if spec.kind == "increase":
        steps = steps_by_epoch(spec, good, range(periods[0].start, periods[-1].stop))
        if spec.hold_s:
            spans = [(start, end, 0) for (start, _), (end, _) in pairwise(good) if end - start <= spec.hold_ms]
    starts = [time for (_, before), (time, value) in pairwise(good) if value and not before]
    return [
        reference_cell(spec, period, good=good, spans=spans, steps=steps, starts=starts, gaps=gaps)
        for period in periods
    ]


def reference_cell(spec, period, *, good, spans, steps, starts, gaps):
    first_ms, stop_ms = period.start, period.stop
    spans = [span for span in spans if span[0] < stop_ms and span[1] > first_ms]
    held = [(overlap(start, end, period), value) for start, end, value in spans if overlap(start, end, period)]
    held_ms = sum(length for length, _ in held)
    clipped = [(max(start, first_ms), min(end, stop_ms)) for start, end, _ in spans]
    covered_ms = held_ms - sum(overlap(start, end, gap) for start, end in clipped for gap in gaps)
    inside = [value for time, value in good if first_ms <= time < stop_ms]
    if spec.kind == "increase":
        shares, guesses = [], set()
        for epoch, own_steps in steps.items():
            if part := range(max(first_ms, epoch.start), min(stop_ms, epoch.stop)):
                own_shares, own_guesses = counter_shares(spec, own_steps, part)
                shares += own_shares
                guesses |= own_guesses
        return sum(shares) if shares or held else None, covered_ms, guesses
    if not (held or inside):
        return None, covered_ms, set()
    area, values = sum(length * value for length, value in held), [value for _, value in held] + inside
    results = {
        "integral": area / HOUR,
        "mean": area / held_ms if held_ms else None,
        "time_in": sum(length for length, value in held if value) / HOUR,
        "min": min(values),
        "max": max(values),
        "last": values[-1],
        "sum": sum(inside),
        "count": len(inside),
        "starts": sum(1 for time in starts if first_ms <= time < stop_ms),
    }
    return results[spec.kind], covered_ms, set()


def counter_shares(spec, steps, period):
    shares, guesses = [], set()
    for start, end, increase, guess in steps:
        if end < period.start or start > period.stop:
            continue
        if overlap(start, end, period):
            guesses |= {guess} - {""}
        if not spec.hold_s or spec.resets or start == end:
            if (max(start, end - 1) if spec.hold_s else end) not in period:
                continue
            shares.append(increase)
        elif overlap(start, end, period):
            elapsed = (min(max(edge - start, 0), end - start) for edge in (period.start, period.stop))
            before, after = (
                increase * ms // (end - start) if increase % 1 == 0 else increase * ms / (end - start) for ms in elapsed
            )
            shares.append(after - before)
        else:
            continue
        guesses |= {guess} - {""}
    return shares, guesses


def seconds(ms):
    return max(ms / 1000, 1)


def usual_pace(rises, t):
    """The largest step, the fastest rate, and the factor of a leap. `rises` has the time, size and rate of each."""
    days = defaultdict(list)
    for at, size, rate in rises:
        if size and at // DAY >= t // DAY - 7:
            days[at // DAY].append((size, rate))
    disregarded = min(2, len(days.keys() - {t // DAY}) // 2)
    maxima = (sorted([0, *(max(rise[part] for rise in day) for day in days.values())]) for part in (0, 1))
    return *(values[-1 - disregarded] for values in maxima), 10 if disregarded else 100


def is_far_above(rise, ms, value, pace, adjacent=None):
    """`adjacent` has the size and rate of further steps."""
    step, rate = (max([pace[part], *(other[part] for other in adjacent or ())]) for part in (0, 1))
    if not step:
        return rise > max(value, 0) if adjacent is None else rise > 10 * value > 0
    return rise > pace[2] * max(step, rate * seconds(ms))


def steps_by_epoch(spec, readings, span):
    steps = {}
    for start in range(span.start - span.start % EPOCH, span.stop, EPOCH):
        first = max(0, sum(time < start - EPOCH for time, _ in readings) - 1)
        steps[range(start, start + EPOCH)] = counter_steps(spec, readings[first:], start - 7 * DAY)
    return steps


def counter_steps(spec, readings, judged_from):
    resets, rollover, max_rate, hold_ms = spec.resets, spec.rollover, spec.max_rate, spec.hold_ms

    def is_possible(rise, ms):
        return rise >= 0 and (max_rate is None or rise <= seconds(ms) * max_rate)

    def is_fast(rise):
        return t >= judged_from and is_far_above(rise, t - t0, v0, pace)

    def is_leap(rise):
        return is_fast(rise) and is_far_above(rise, t - t0, v0, pace, adjacent)

    steps, levels, rises, recovered, surge = [], [], [], set(), []
    t0, v0 = readings[0] if readings else (0, 0)
    for (t, v), (t_next, v_next) in pairwise([*readings[1:], (math.inf, -math.inf)]):
        levels = [level for level in levels if t - level[0] <= 7 * DAY][-32:]
        adjacent, surge = [*surge, (max(v_next - v, 0), max(v_next - v, 0) / seconds(t_next - t))], []
        if not resets and v > v_next >= v0 > 0 and t_next - t <= 7 * DAY:
            steps.append((t, t, 0, "glitch"))
            continue
        rise, guess, is_doubtful, pace = v - v0, "", False, usual_pace(rises, t)
        wrapped = rise + (rollover or 0)
        wraps = rollover and rise < 0 and is_possible(wrapped, t - t0) and wrapped < rollover / (2 if max_rate else 10)
        for number, (since, old_t, old, size, count, kind, largest) in enumerate(levels):
            returns = v0 < old <= v if size < 0 else v < v0
            if not returns or count in recovered or abs(rise) <= abs(size) / 2 or not is_possible(v - old, t - old_t):
                continue
            if kind == "declared" and is_possible(rise, t - t0):
                leap = rise / largest if largest and t - t0 <= hold_ms else 0
                is_doubtful |= leap > 2
                if leap <= 10:
                    continue
            if kind == "leap":
                declared = [wrapped] * bool(wraps) + [v] * resets
                if not old or v - old >= size / 2 or any(item < size / 2 and not is_fast(item) for item in declared):
                    continue
            recovered = {earlier for earlier in recovered if earlier < count}
            del steps[count:], levels[number:]
            t0, rise, guess = old_t if hold_ms < 400 * DAY else since, v - old, "glitch"
            break
        else:
            if is_possible(rise, t - t0):
                if is_leap(rise):
                    levels.append((t, t0, v0, rise, len(steps), "leap", 0))
                guess = "jump" if is_doubtful or is_leap(rise) else ""
                rises.append((t, rise, rise / seconds(t - t0)))
                surge = [rises[-1][1:]] if is_fast(rise) else []
            else:
                largest = max([0, *(size for at, size, _ in rises if at // DAY >= t // DAY - 7)])
                recovered |= {count for _, _, old, size, count, _, _ in levels if size < 0 and v0 >= old + size / 2}
                is_low = rise < 0 and (-rise >= v0 / 10 if resets else v <= v0 / 10)
                wraps = wraps and not is_leap(wrapped)
                levels.append(
                    (t, t0, v0, rise, len(steps), "declared" if wraps or (resets and is_low) else "", largest)
                )
                if wraps:
                    rise = wrapped
                elif is_low and is_possible(v, t - t0):
                    rise, guess = v, ("jump" if is_leap(v) else "") if resets else "reset"
                else:
                    rise, guess = 0, "jump"
        steps.append((t0, t, rise, guess))
        t0, v0 = t, v
    return steps


def without_replaced(readings):
    lasts = {time: index for index, (time, value) in enumerate(readings) if not math.isnan(value)}
    return [(time, value) for index, (time, value) in enumerate(readings) if math.isnan(value) or lasts[time] == index]


def readings_by_key(rows, spec):
    """`rows` are in the order of storage, which decides within an instant. A counter has only the last good one."""
    by_key, field = defaultdict(list), spec.expression
    for row in rows:
        if (value := row.get(field)) is not None:
            by_key[row["key"]].append(
                (row["time"], float(bool(value)) if spec.kind in ("time_in", "starts") else value)
            )
        elif row.get("quality") == "bad":
            by_key[row["key"]].append((row["time"], math.nan))
    if spec.kind == "increase":
        by_key = {key: without_replaced(items) for key, items in by_key.items()}
    return {key: tuple(sorted(items, key=itemgetter(0))) for key, items in by_key.items()}
