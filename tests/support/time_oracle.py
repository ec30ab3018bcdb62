"""A brute-force cron oracle that shares no code with the engine.

It steps through UTC, converts each instant with the standard library, and records which wall times occur once, twice or
never. It matches an expression's text against each date and time of day. It is deliberately naive.

`differences` compares an engine with it on `EXPRESSIONS`. benchmarks/time_oracle.py runs the full sweep.
"""

from bisect import bisect_left
from calendar import monthrange
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

HOUR_S, DAY_S = 3600, 86_400
MARGIN_S = 4 * HOUR_S  # both copies of a repeated hour must be seen
POLICIES = [("run_after", "first"), ("skip", "second"), ("run_before", "both"), ("cron", "cron")]

_WORDS = {name: str(n) for n, name in enumerate(["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"])}
_WORDS |= {name[:2]: n for name, n in _WORDS.items()}
_MONTHS = {"MAR": "3", "APR": "4", "SEP": "9", "NOV": "11"}  # as far as the expressions below use them

_TIMES = """
0 0|30 0|0 1|30 1|59 1|0 2|1 2|15 2|30 2|59 2|0 3|30 3|30 23|59 23|0 12|0,30 2|0 2,3|0 1-4|15,45 0-3|
*/30 *|*/20 *|0 *|17 *|0 */2|5 */3|
*/15 2|* 2|10-20/5 1,2,3|0-59/20 0-23/4|30 */4|45 0-6/2|7/25 3/5
"""
_DAYS = """
* * *|*/2 * *|1 * *|L * *|LW * *|L-2 * *|15W * *|1W * *|31W * *|28-31 * *|
* * Su|* * Sun|* * 0|* * 7|* * Sa-Mo|* * Fr-Su|* * 5-7|* * Mo-Fr|* * */2|* * 0L|* * SunL|
* * 7#1|* * Su#2|* * Su#5|* * Sa#1,Sa#3|1-7 * Su|13 * Fr|? * Th|1,15 * ?|
* 3,10 *|* Mar-Apr Su|* Sep-Nov 6,0|29 2 *|*/5 */3 *|L 3,10 Su#4|25-31 * 0L
"""


def _expressions() -> list[str]:
    """Each time of day with several day patterns, each day pattern with several times: some 230 in all."""
    times, days = ([part.strip() for part in text.replace("\n", "").split("|")] for text in (_TIMES, _DAYS))
    expressions = [f"{time} * * *" for time in times]
    expressions += [f"{times[(7 * n + 5 * k) % len(times)]} {day}" for n, day in enumerate(days) for k in range(6)]
    return list(dict.fromkeys(expressions))


EXPRESSIONS = _expressions()
SECONDS = [
    "*/20 30 2 * * *",
    "0,59 59 1,2 * * ?",
    "30 */10 * * * *",
    "15/30 0 0-4 * * *",
    "*/10 * 2 * * *",
    "59 59 * * * *",
]


class Expression:
    """An expression, interpreted directly from its text."""

    def __init__(self, text: str) -> None:
        fields = text.upper().split()
        self.second = fields.pop(0) if len(fields) == 6 else "0"
        self.minute, self.hour, self.day, month, weekday = fields
        self.month = ",".join(_reworded(part, _MONTHS) for part in month.split(","))
        self.weekday = ",".join(_reworded(part, _WORDS) for part in weekday.split(","))
        self.repeats = self.minute.startswith("*") or self.hour.startswith("*")
        seconds = [s for s in range(60) if _holds(self.second, s, 0)]
        minutes = [60 * m + s for m in range(60) if _holds(self.minute, m, 0) for s in seconds]
        self.times = [HOUR_S * h + rest for h in range(24) if _holds(self.hour, h, 0) for rest in minutes]
        self._known: dict[int, bool] = {}

    def on(self, ordinal: int) -> bool:
        """Whether it fires on a date at all."""
        if ordinal not in self._known:
            self._known[ordinal] = self._judge(date.fromordinal(ordinal))
        return self._known[ordinal]

    def _judge(self, day: date) -> bool:
        if not _holds(self.month, day.month, 1):
            return False
        by_day = any(_is_day(part, day) for part in self.day.split(","))
        by_weekday = any(_is_weekday(part, day) for part in self.weekday.split(","))
        if self.day[0] in "*?" or self.weekday[0] in "*?":
            return by_day and by_weekday
        return by_day or by_weekday


def _reworded(part: str, words: dict[str, str]) -> str:
    for word in sorted(words, key=len, reverse=True):
        part = part.replace(word, words[word])
    return part


def _holds(field: str, value: int, lowest: int) -> bool:
    """Whether a plain field allows a value."""
    for part in field.split(","):
        range_text, _, step = part.partition("/")
        if range_text in "*?":
            first, last = lowest, 99
        elif "-" in range_text:
            first, last = (int(word) for word in range_text.split("-"))
        else:
            first = int(range_text)
            last = 99 if step else first
        if first <= value <= last and (value - first) % int(step or 1) == 0:
            return True
    return False


def _is_day(part: str, day: date) -> bool:
    last = monthrange(day.year, day.month)[1]
    if part[0] == "L" and part != "LW":
        return day.day == last - int(part[2:] or 0)
    if part.endswith("W"):
        target_day = last if part == "LW" else int(part[:-1])
        working = [n for n in range(1, last + 1) if day.replace(day=n).weekday() < 5]
        return target_day <= last and day.day == min(working, key=lambda n: abs(n - target_day))
    return _holds(part, day.day, 1)


def _is_weekday(part: str, day: date) -> bool:
    number = day.isoweekday() % 7
    if "#" in part:
        weekday, nth = part.split("#")
        return number == int(weekday) % 7 and (day.day + 6) // 7 == int(nth)
    if part.endswith("L"):
        return number == int(part[:-1]) % 7 and (day + timedelta(days=7)).month != day.month
    if "-" in part and int(part[0]) > int(part[2]):
        return number >= int(part[0]) or number <= int(part[2])
    return _holds(part, number, 0) or (number == 0 and "*" not in part and _holds(part, 7, 0))


class Walk(NamedTuple):
    """Observed clock readings: wall time → instants, and forward jumps as (missing from, to, instant)."""

    start: int
    end: int
    days: range
    seen: dict[int, list[int]]
    jumps: list[tuple[int, int, int]]


def walk(zone: str, start: int, end: int, step: int = 60) -> Walk:
    """Sample the clock every `step` seconds, with a margin on both sides. All transitions must fall on a step."""
    info = ZoneInfo(zone)
    seen: dict[int, list[int]] = {}
    jumps = []
    before = None
    for at in range(start - MARGIN_S, end + MARGIN_S + 1, step):
        clock = datetime.fromtimestamp(at, info)
        wall = clock.toordinal() * DAY_S + clock.hour * HOUR_S + clock.minute * 60 + clock.second
        seen.setdefault(wall, []).append(at)
        if before is not None and wall > before + step:
            jumps.append((before + step, wall, at))
        before = wall
    return Walk(start, end, range(min(seen) // DAY_S, max(seen) // DAY_S + 1), seen, jumps)


def expected(expression: Expression, seen: Walk, gap: str, fold: str) -> list[int]:
    """All instants of an expression within (start, end] of a walk."""
    if gap == "cron":
        gap = "skip" if expression.repeats else "run_after"
    if fold == "cron":
        fold = "both" if expression.repeats else "first"
    instants = set()
    for day in seen.days:
        if not expression.on(day):
            continue
        for time in expression.times:
            at = seen.seen.get(day * DAY_S + time)
            if at is not None:
                instants.update(at[:1] if fold == "first" else at[-1:] if fold == "second" else at)
            elif gap != "skip":
                instants.update(
                    jump[2] - (gap == "run_before") for jump in seen.jumps if jump[0] <= day * DAY_S + time < jump[1]
                )
    return sorted(at for at in instants if seen.start < at <= seen.end)


def lost(expression: Expression, seen: Walk, gap: str, fires: list[int]) -> list[int]:
    """The firings within (start, end] that a clock transition removes from `fires`."""
    hours = {time // HOUR_S for time in expression.times}
    instants = set()
    for day in seen.days:
        for time in expression.times if expression.on(day) else ():
            wall = day * DAY_S + time
            if (twice := seen.seen.get(wall)) is not None:
                instants.update(twice)  # actual firings are subtracted below
                continue
            for low, high, at in seen.jumps:
                no_loss = gap == "cron" and len(hours) == 24 and (high - low) % HOUR_S == 0
                if low <= wall < high and not no_loss and _skips(expression, gap):
                    instants.add(at)
    return sorted(at for at in instants.difference(fires) if seen.start < at <= seen.end)


def _skips(expression: Expression, gap: str) -> bool:
    return gap == "skip" or (gap == "cron" and expression.repeats)


def changes(zone: str, year: int) -> list[int]:
    """The instants within a year at which the zone's offset changes. No two of them lie within three days."""
    info = ZoneInfo(zone)

    def offset(at: int) -> Any:
        return datetime.fromtimestamp(at, info).utcoffset()

    transitions = []
    start, end = (int(datetime(y, 1, 1, tzinfo=UTC).timestamp()) for y in (year, year + 1))
    for low in range(start, end, 3 * DAY_S):
        high = min(low + 3 * DAY_S, end)
        if offset(low) == offset(high):
            continue
        before = offset(low)
        transitions.append(low + bisect_left(range(low, high), True, key=lambda at, old=before: offset(at) != old))
    return transitions


@lru_cache(maxsize=1024)
def expression(text: str) -> Expression:
    """The parsed expression, cached because it memoises dates."""
    return Expression(text)


class Engine(NamedTuple):
    """The modules under test: `model.cron` and `core.cron`, or mutants of them."""

    model: Any
    core: Any


def differences(
    engine: Engine, zone: str, seen: Walk, texts: list[str], policies: list[tuple[str, str]] = POLICIES
) -> Iterator[str]:
    """Describe where the engine differs from the oracle. Exceptions count as differences."""
    for text in texts:
        for gap, fold in policies:
            judged = expression(text)
            right = expected(judged, seen, gap, fold)
            try:
                parsed = engine.model.parse(text), engine.core.ClockChange(gap, fold)
                difference = _difference(engine, zone, seen, parsed, (right, lost(judged, seen, gap, right)))
            except Exception as error:
                difference = repr(error)
            if difference:
                yield f"'{text}' in {zone} from {seen.start} to {seen.end}, gap {gap}, fold {fold}: {difference}"


def _difference(
    engine: Engine, zone: str, seen: Walk, parsed: tuple[Any, Any], expects: tuple[list[int], list[int]]
) -> str:
    (table, policy), (right, lost_ones) = parsed, expects
    actual = [int(at) for at in engine.core.instants(table, zone, seen.start, seen.end, policy)]
    if actual != right:
        missing, extra = sorted(set(right) - set(actual)), sorted(set(actual) - set(right))
        return f"missing {missing[:3]}, too many {extra[:3]}, {len(actual)} instead of {len(right)}"
    gone = [int(lost_time.at) for lost_time in engine.core.lost_times(table, zone, seen.start, seen.end, policy)]
    if gone != lost_ones:
        return f"lost are {gone[:3]}, should be {lost_ones[:3]}"
    if engine.core.count(table, zone, seen.start, seen.end, policy) != len(right):
        return "wrong count"
    if right and engine.core.previous_instant(table, zone, seen.end + 1, policy) != right[-1]:
        return "wrong previous instant"
    if any(
        engine.core.next_instant(table, zone, a, policy) != b
        for a, b in zip([seen.start, *right], right[:12], strict=False)
    ):
        return "wrong next instant"
    return ""
