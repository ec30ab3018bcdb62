"""Builds a unit's triggers (`model/scheduling/triggers.py`).

Each kind of trigger has its own keys, and a key that would have no effect is rejected. Calendar names are replaced with
their days, so each trigger is self-contained.

Read next: `calendars.py`, which resolves the names; `core/scheduling/fire_times.py`, which evaluates schedules.
"""

import re
from collections.abc import Iterator, Sequence
from hashlib import blake2b
from operator import or_
from typing import Any

import msgspec

from headworks.config.building.calendars import Path, is_over, refuse_text
from headworks.config.building.data_triggers import build_data_trigger, build_file_trigger
from headworks.config.building.declared import Declared
from headworks.config.building.policies import one_kind, time_zone
from headworks.config.schema.triggers import Hours, Trigger
from headworks.config.schema.units import Service, Task
from headworks.model.keys import RESERVED_PREFIXES, key_fault
from headworks.model.limits import EVERY_S_MIN
from headworks.model.scheduling import triggers
from headworks.model.specs import FinishBy
from headworks.schedules.calendar import EVERY_DAY, NO_DAY, Blackout, Calendar, DayRule, Window, combined, time_of_day
from headworks.schedules.clock_change import ClockChange
from headworks.schedules.cron_expression import parse as parse_cron
from headworks.schedules.cron_expression import quartz_weekdays

DAY_S = 86_400

_TIMED = ("spread", "missed", "missed_within", "overlap", "start_within")
_DAYS = ("except_", "roll", "offset", "nth", "blackouts")
_KEYS: dict[str, tuple[str, ...]] = {  # the options of each kind
    "on_start": (),
    "on_apply": (),
    "manual": (),
    "cron": ("zone", "clock", "days", *_DAYS, *_TIMED),
    "every": ("from_", *_TIMED),
    "calendar": (*_DAYS, *_TIMED),
    "after": ("any_", "within", "overlap"),
    "change": ("overlap",),
    "data": (),
    "file": (),
}
_HASHED_VALUE = re.compile(r"~|(?<![A-Za-z])H(?![A-Za-z])", re.IGNORECASE)  # cron's hashed values, which need a seed


def build_triggers(declared: Declared, zone: str) -> tuple[triggers.Trigger, ...]:
    """Build the triggers. By default, a service starts with the platform and a task is manual."""
    settings = declared.settings
    hours = settings.calendar if isinstance(settings, Service) else None
    built: list[triggers.Trigger] = []
    extra: list[triggers.Trigger] = []  # appended last, so that the others keep their indexes in the file
    for index, trigger in enumerate(settings.trigger or ()):
        first, *others = _build_trigger(declared, trigger, zone, index) or (triggers.Manual(),)
        built.append(first)
        extra += others
    if hours is not None:
        extra.append(triggers.Hours(_window(declared, hours, zone, ("calendar",))))
    if any(isinstance(item, triggers.Hours) for item in built + extra) and triggers.OnStart() in built:
        message = "`on-start` cannot be combined with a calendar"
        declared.refuse(
            ("trigger",), message, "remove `on-start`; the unit starts when its service hours begin", key=True
        )
    if not built and not extra:
        return (triggers.OnStart() if declared.kind == "service" else triggers.Manual(),)
    return (*built, *extra)


def _build_trigger(declared: Declared, settings: Trigger, zone: str, index: int) -> Sequence[triggers.Trigger]:
    """Build one trigger, or several for a calendar with several times. Empty if it is invalid."""
    path = ("trigger", index)
    kind = one_kind(declared, settings, tuple(_KEYS), path)
    if kind is None:
        return ()
    _reject_unused_keys(declared, settings, kind, path)
    if settings.overlap == "allow_all" and (declared.kind == "service" or not _allows_concurrency(declared)):
        hint = "write `concurrency: 4` for up to 4 runs at once" if declared.kind == "task" else "use a task"
        declared.refuse((*path, "overlap"), "`allow_all` requires a task that allows concurrent runs", hint)
    return _KINDS[kind](declared, settings, zone, path)


def _allows_concurrency(declared: Declared) -> bool:
    return isinstance(declared.settings, Task) and (declared.settings.concurrency or 1) > 1


def _reject_unused_keys(declared: Declared, settings: Trigger, kind: str, path: Path) -> None:
    """Reject keys that belong to another kind of trigger, or that have no effect in this combination."""
    allowed, reason = _KEYS[kind], ""
    if kind == "every" and settings.from_ == "end":
        allowed, reason = (
            ("from_",),
            "an interval measured from the end of the previous run is never missed and never overlaps",
        )
    elif kind == "calendar" and declared.kind == "service":
        allowed, reason = (), "set the days in the service hours: `calendar: {days: …}`"
    unused = settings.model_fields_set.difference(_KEYS, allowed)
    for name in type(settings).model_fields if unused else ():
        if name not in unused:
            continue
        key = name.rstrip("_")
        kinds = [f"`{other.replace('_', '-')}`" for other, keys in _KEYS.items() if name in keys]
        hint = reason if name in _KEYS[kind] else f"it applies only to {', '.join(kinds)}"
        declared.refuse((*path, key), f"`{key}` does not apply to `{kind.replace('_', '-')}`", hint, key=True)


# --- builders by kind


def _timing_fields(declared: Declared, settings: Trigger, unit_s: float) -> dict[str, Any]:
    """The fields common to repeating triggers. The offset is a multiple of `unit_s`, and equal on every machine."""
    choices = round(settings.spread / unit_s)
    digest = blake2b(f"{declared.full_name}:spread".encode(), digest_size=8).digest()
    return {
        "missed": settings.missed,
        "missed_within_s": settings.missed_within,
        "overlap": settings.overlap or "skip",
        "start_within_s": settings.start_within,
        "offset_s": int.from_bytes(digest, "big") % choices * unit_s if choices else 0.0,
    }


def _on_start(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    return (triggers.OnStart(),)


def _on_apply(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    """Stored as `OnStart` with `UnitSpec.on_apply`."""
    if declared.kind != "task":
        declared.refuse(path, "`on-apply` is only for tasks", "a service restarts when its definition changes")
    elif any(trigger.on_start for trigger in declared.settings.trigger or ()):
        declared.refuse(path, "`on-apply` includes `on-start`", "remove `on-start`")
    return (triggers.OnStart(),)


def _manual(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    return (triggers.Manual(),)


def _cron(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    assert settings.cron is not None
    zone = time_zone(declared, settings.zone, *path, "zone") if settings.zone is not None else zone
    try:
        parse_cron(settings.cron)
    except ValueError as error:
        example = "fields: minute hour day-of-month month day-of-week, such as `30 6 * * Mon-Fri`"
        declared.refuse((*path, "cron"), str(error), example)
        return ()
    if quartz := quartz_weekdays(settings.cron):
        written, here, in_quartz = quartz
        message = f"`{written}` means {here} here, but {in_quartz} in Quartz and other schedulers that use `?`"
        declared.warn((*path, "cron"), message, f"write `{in_quartz}` or `{here}`; weekday names are unambiguous")
    fields = settings.cron.split()
    if len(fields) > 5 and fields[0] == "*" and any(field not in ("*", "?") for field in fields[1:]):
        hint = "the first of six fields is seconds; write `0` for once a minute, or `*/1` to confirm every second"
        declared.warn((*path, "cron"), "this schedule fires 60 times in each matching minute", hint)
    trigger = triggers.Cron(
        expression=settings.cron,
        zone=zone,
        seed=declared.full_name if _HASHED_VALUE.search(settings.cron) else "",
        clock=ClockChange(settings.clock.gap, settings.clock.fold),
        days=_day_rule(declared, settings, path, _days_ahead(declared, settings.days, (*path, "days"))),
        blackouts=_blackouts(declared, settings, path),
        **_timing_fields(declared, settings, 1.0),
    )
    return (trigger,)


def _blackouts(declared: Declared, settings: Trigger, path: Path) -> tuple[Blackout, ...]:
    return tuple(
        blackout
        for index, word in enumerate(settings.blackouts)
        for blackout in _parse_or_report(declared, (*path, "blackouts", index), declared.calendars.times, word) or ()
    )


def _day_rule(declared: Declared, settings: Trigger, path: Path, days: Calendar | None) -> DayRule | None:
    if 0 in settings.nth:
        declared.refuse(
            (*path, "nth"), "`nth` cannot be 0", "use 1 for the first business day of the month, or -1 for the last"
        )
    if settings.roll != "none" and days is None and settings.except_ is None:
        declared.refuse((*path, "roll"), "`roll` has no effect because no days are excluded", "add `days`", key=True)
    rule = DayRule(
        run=days or EVERY_DAY,
        exclude=_days(declared, settings.except_, (*path, "except")) or NO_DAY,
        roll=settings.roll,
        offset=settings.offset,
        nth=tuple(settings.nth),
        excluded_by=", ".join(settings.except_ or ()),
    )
    return None if rule == DayRule() else rule


def _days(declared: Declared, words: Sequence[str] | None, path: Path) -> Calendar | None:
    """The union of the days that the words denote; None if there are no words."""
    calendars = [
        _parse_or_report(declared, (*path, index), declared.calendars.days, word)
        for index, word in enumerate(words or ())
    ]
    return combined(or_, (days for days in calendars if days is not None))


def _days_ahead(declared: Declared, words: Sequence[str] | None, path: Path, verb: str = "starts") -> Calendar | None:
    """Like `_days`, but warn if all days are past: last year's list of dates would silently end a schedule."""
    days = _days(declared, words, path)
    if days is not None and is_over(days):
        message = f"none of these days is in the future, so this schedule never {verb} `{declared.name}`"
        declared.warn(path, message, "add upcoming dates, or use a recurring pattern such as `Mo-Fr`")
    return days


def _parse_or_report(declared: Declared, path: Path, read: Any, word: str) -> Any:
    """Parse a word with `read`. On failure, report the error and return None."""
    try:
        return read(word)
    except ValueError as error:
        refuse_text(declared, path, error)
        return None


def _every(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    assert settings.every is not None
    if settings.every < EVERY_S_MIN:
        allowed = f"allowed: at least {int(EVERY_S_MIN * 1000)}ms"
        declared.refuse((*path, "every"), "the interval is too short", allowed)
        return ()
    trigger = triggers.Every(every_s=settings.every, **_timing_fields(declared, settings, 0.001))
    return (msgspec.structs.replace(trigger, pause=settings.from_ == "end"),)


def _after(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    assert settings.after is not None
    if not settings.after and "trigger" in declared.wrong:
        return ()  # the invalid value was already reported
    if not settings.after:
        declared.refuse((*path, "after"), "`after` lists no units", "write `after: {other: succeeded}`")
    trigger = triggers.After(
        units={declared.full(name): condition for name, condition in settings.after.items()},
        overlap=settings.overlap or "buffer_one",
        any=settings.any_,
        within_s=settings.within,
    )
    return (trigger,)


def _change(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    assert settings.change is not None
    first = settings.change.removeprefix("/").partition("/")[0]
    if fault := key_fault(settings.change):
        message = f"invalid store key `{settings.change}`: {fault}"
        declared.refuse((*path, "change"), message, "use a path such as /user/recipes")
    elif f"/{first}" in (*RESERVED_PREFIXES, "/_cs"):
        message = f"cannot watch keys under /{first}: they change with all platform activity"
        declared.refuse((*path, "change"), message, "store your own keys under /user")
    return (triggers.StoreChange(prefix=settings.change, overlap=settings.overlap or "buffer_one"),)


def _calendar(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    """Build service hours for a service, or one cron trigger per start time for a task."""
    assert settings.calendar is not None
    hours, trigger_path, path = settings.calendar, path, (*path, "calendar")
    if declared.kind == "service":
        return (triggers.Hours(_window(declared, hours, zone, path)),)
    for key in ("stop", "restart"):
        if getattr(hours, key):
            hint = "a task runs to completion; use `timeout` to limit it"
            declared.refuse((*path, key), f"tasks cannot have `{key}` times", hint, key=True)
    if not hours.start:
        declared.refuse(path, "no start time is specified", 'write `start: ["06:30"]`', key=True)
    template = triggers.Cron(
        expression="",
        zone=time_zone(declared, hours.zone, *path, "zone") if hours.zone is not None else zone,
        days=_day_rule(declared, settings, trigger_path, _days_ahead(declared, hours.days, (*path, "days"))),
        blackouts=_blackouts(declared, settings, trigger_path),
        **_timing_fields(declared, settings, 1.0),
    )
    return [
        msgspec.structs.replace(template, expression=_daily_at(time))
        for time in sorted(set(_times(declared, hours.start, (*path, "start"), DAY_S - 1)))
    ]


def build_finish_by(declared: Declared, zone: str) -> FinishBy | None:
    """Build a task's deadline, represented as a daily schedule."""
    settings = declared.settings.finish_by if isinstance(declared.settings, Task) else None
    if settings is None:
        return None
    path: Path = ("finish_by",)
    days = _days_ahead(declared, settings.days, (*path, "days"), "checks")
    for time in _times(declared, [settings.time], (*path, "time"), DAY_S - 1):
        schedule = triggers.Cron(
            expression=_daily_at(time),
            zone=time_zone(declared, settings.zone, *path, "zone") if settings.zone is not None else zone,
            days=None if days is None else DayRule(run=days),
        )
        return FinishBy(schedule, settings.stop)
    return None


def _daily_at(time: int) -> str:
    """`30 6 * * *` for 06:30."""
    text = f"{time // 60 % 60} {time // 3600} * * *"
    return f"{time % 60} {text}" if time % 60 else text


def _window(declared: Declared, hours: Hours, zone: str, path: Path) -> Window:
    return Window(
        days=_days_ahead(declared, hours.days, (*path, "days")) or EVERY_DAY,
        start=tuple(_times(declared, hours.start, (*path, "start"), DAY_S - 1)) or (0,),
        stop=tuple(_times(declared, hours.stop, (*path, "stop"), DAY_S)) or (DAY_S,),
        restart=tuple(_times(declared, hours.restart, (*path, "restart"), DAY_S - 1)),
        zone=time_zone(declared, hours.zone, *path, "zone") if hours.zone is not None else zone,
    )


def _times(declared: Declared, words: Sequence[str], path: Path, last: int) -> Iterator[int]:
    for index, word in enumerate(words):
        time = _parse_or_report(declared, (*path, index), time_of_day, word)
        if time is not None and time > last:
            declared.refuse((*path, index), f"{word} is not a valid start time", "use 00:00 on the following day")
        elif time is not None:
            yield time


_KINDS = {
    "on_apply": _on_apply,
    "on_start": _on_start, "manual": _manual, "cron": _cron, "every": _every, "calendar": _calendar, "after": _after,
    "change": _change, "data": build_data_trigger,
    "file": build_file_trigger,
}  # fmt: skip
