"""Converts systemd calendar events (`OnCalendar=Mon..Fri *-*-1..7 02:30`) to `cron` triggers.

Given both a day of the month and a weekday, cron matches either, while systemd requires both. In that case the weekdays
become the trigger's `days:`.

Read next: `schedules/cron_expression.py`.
"""

import re
from collections.abc import Callable
from zoneinfo import ZoneInfo

_SHORT = {
    "minutely": "*-*-* *:*:00",
    "hourly": "*-*-* *:00:00",
    "daily": "*-*-* 00:00:00",
    "weekly": "Mon *-*-* 00:00:00",
    "monthly": "*-*-01 00:00:00",
    "quarterly": "*-01,04,07,10-01 00:00:00",
    "semiannually": "*-01,07-01 00:00:00",
    "yearly": "*-01-01 00:00:00",
}
_SHORT |= {
    "annually": _SHORT["yearly"],
    "anually": _SHORT["yearly"],
    **dict.fromkeys(("semi-annually", "biannually", "bi-annually"), _SHORT["semiannually"]),
}
_WEEKDAY = re.compile(r"(mon|tue|wed|thu|fri|sat|sun)[a-z]*", re.IGNORECASE)
_DATE = re.compile(r"(?:(?P<year>[^-~]+)-)?(?P<month>[^-~]+)(?P<from>[-~])(?P<day>[^-~]+)")
_ITEM = re.compile(r"(?:(?P<low>\d+)(?:\.\.(?P<high>\d+))?|\*)(?:/(?P<step>\d+))?")


def cron_trigger(text: str) -> dict[str, str]:
    """The `cron`, `days` and `zone` keys of the equivalent trigger. Raises ValueError if there is none."""
    rest = text.split()
    zone = rest.pop() if len(rest) > 1 and _is_zone(rest[-1]) else ""
    if len(rest) == 1 and rest[0].lower() in _SHORT:
        rest = _SHORT[rest[0].lower()].split()
    weekdays = _weekdays(rest.pop(0)) if rest and _WEEKDAY.match(rest[0]) else ""
    date = rest.pop(0) if rest and ":" not in rest[0] else "*-*-*"
    time = rest.pop(0) if rest else "00:00:00"
    if rest or not (match := _DATE.fullmatch(date)):
        raise ValueError(f"invalid calendar event `{text}`")
    hour, minute, second, *more = [*time.split(":"), "00"] if time.count(":") == 1 else time.split(":")
    if more or "." in second.replace("..", ""):
        raise ValueError(
            f"fractional seconds in `{time}` are not supported" if not more else f"invalid time of day `{time}`"
        )
    day = _field(match["day"]) if match["from"] == "-" else _from_end(match["day"])
    year = _field(match["year"] or "*", _full_year)
    fields = [_field(minute), _field(hour), day, _field(match["month"]), "*"]
    trigger = {}
    if weekdays and day == "*":
        fields[4] = weekdays
    elif weekdays:
        trigger["days"] = weekdays
    if year != "*" or _field(second) != "0":
        fields = [_field(second), *fields, *([year] if year != "*" else [])]
    return {"cron": " ".join(fields), **trigger, **({"zone": zone} if zone else {})}


def _is_zone(word: str) -> bool:
    if not word[0].isalpha() or _WEEKDAY.match(word):
        return False
    try:
        return bool(ZoneInfo(word))
    except KeyError, ValueError, OSError:
        return False


def _weekdays(text: str) -> str:
    """`Mon..Wed,saturday` → `Mon-Wed,Sat`."""
    short = _WEEKDAY.sub(lambda match: match[1].capitalize(), text.strip(","))
    return short.replace("..", "-")


def _field(text: str, normalize: Callable[[int], int] = int) -> str:
    """Convert a date or time field to cron syntax."""
    items = []
    for item in text.split(","):
        low, high, step = _parts(item)
        span = "*" if low is None else str(normalize(low)) if high is None else f"{normalize(low)}-{normalize(high)}"
        items.append(f"{span}/{step}" if step else span)
    return ",".join(items)


def _from_end(text: str) -> str:
    """Convert days counted from the end of the month, where `~1` is the last day."""
    days: set[int] = set()
    for item in text.split(","):
        low, high, step = _parts(item)
        if low is None:
            return "*"
        days |= set(range(low, 0, -step)) if step else set(range(low, (high or low) + 1))
    return ",".join(f"L-{day - 1}" if day > 1 else "L" for day in sorted(days, reverse=True))


def _parts(item: str) -> tuple[int | None, int | None, int]:
    match = _ITEM.fullmatch(item)
    if not match:
        raise ValueError(f"invalid calendar event component `{item}`")
    low, high = (int(match[name]) if match[name] else None for name in ("low", "high"))
    return low, high, int(match["step"] or 0)


def _full_year(year: int) -> int:
    return year if year > 99 else 2000 + year if year < 70 else 1900 + year
