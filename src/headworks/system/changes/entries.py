"""Turns a change into a redacted history event of bounded size, and matches such events. Pure."""

import re
from collections.abc import Collection
from fnmatch import fnmatchcase
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.config.differences.masking import masked
from headworks.foundation.redact import MARK, Redactor
from headworks.foundation.sizes import first_few
from headworks.model.changes import SUCCESSES, ChangeRecord, GitRevision, SettingChange
from headworks.model.events import HistoryEvent
from headworks.model.search import fold
from headworks.names import short

SETTINGS_MAX = 1000
PLAN_BYTES_MAX = 128 << 10
VALUE_CHARS_MAX = 4000
TEXT_CHARS_MAX = 500
NAME_CHARS_MAX = 250
NAMES_MAX, NAMES_SHOWN_MAX = 200, 3


def event_of(record: ChangeRecord, redactor: Redactor) -> HistoryEvent:
    """The event of a change. Its plan must already be redacted."""

    def clean(text: str, chars_max: int = TEXT_CHARS_MAX) -> str:
        return masked("", _valid(text[: 20 * chars_max]), redactor)[:chars_max]

    has_keys = record.action.startswith(("alert", "values", "store"))  # other subjects are names, which stay intact

    def names(items: list[str]) -> list[str]:
        return [
            clean(redactor.identifier(name), NAME_CHARS_MAX)
            if has_keys or ":" in name
            else _valid(name)[:NAME_CHARS_MAX]
            for name in items[:NAMES_MAX]
        ]

    plan, git = _bounded(record.plan), record.git
    record = replace(
        record,
        by=_valid(record.by)[:NAME_CHARS_MAX],
        action=_valid(record.action)[:NAME_CHARS_MAX],
        app=_valid(record.app)[:NAME_CHARS_MAX],
        subjects=names(record.subjects),
        details=clean(record.details),
        error=clean(record.error.partition("\n")[0]),
        git=git and GitRevision(git.commit[:64], git.dirty, names(git.files), names(git.changed_files)),
        plan=plan,
        omitted=len(record.plan) - len(plan),
    )
    kind = "Changed" if record.outcome in SUCCESSES else "ChangeFailed"
    text = " ".join(filter(None, [summary(record), record.details]))
    return HistoryEvent(kind, "platform", record.at, text, msgspec.to_builtins(record))


def summary(record: ChangeRecord) -> str:
    """The action and its first subjects."""
    subjects = first_few([short(name) for name in record.subjects], NAMES_SHOWN_MAX)
    return f"{record.action} {subjects}".strip()


def _valid(text: str) -> str:
    return text.encode(errors="backslashreplace").decode()


def _bounded(plan: list[SettingChange]) -> list[SettingChange]:
    """As many settings as fit, starting with the risks."""
    kept, size = [], 0
    for setting in map(_shortened, sorted(plan, key=lambda item: (not item.risk, item.from_recipe))[:SETTINGS_MAX]):
        size += len(msgspec.json.encode(setting))
        if size > PLAN_BYTES_MAX:
            break
        kept.append(setting)
    return kept


def _shortened(setting: SettingChange) -> SettingChange:
    """Shorten long values around their first difference."""
    values = [setting.old or "", setting.new or ""]
    if max(map(len, values)) <= VALUE_CHARS_MAX:
        return setting
    differences = (index for index, (a, b) in enumerate(zip(*values, strict=False)) if a != b)
    start = max(0, next(differences, min(map(len, values))) - VALUE_CHARS_MAX // 2)
    end = start + VALUE_CHARS_MAX
    old, new = (("…" if start else "") + text[start:end] + ("…" if text[end:] else "") for text in values)
    return replace(setting, old=old or None, new=new or None)


def without_variables(data: dict[str, Any]) -> dict[str, Any]:
    """The data of an event, without the values of variables, HTTP headers and plugin options in its plan."""

    def hidden(setting: dict[str, Any]) -> dict[str, Any]:
        is_variable = re.search(r"\.((env|vars|headers|options)\.|settings\b)", setting["key"])
        return setting | {side: MARK for side in ("old", "new") if is_variable and setting[side] is not None}

    return data | {"plan": list(map(hidden, data["plan"]))} if "plan" in data else data


def is_by(event: HistoryEvent, people: Collection[str]) -> bool:
    """Whether one of these people made a change. `ann` also matches `ann (console)`."""
    by = fold(event.data["by"])
    return any(person in (by, by.removesuffix(" (console)")) for person in map(fold, people))


def concerns(event: HistoryEvent, patterns: Collection[str]) -> bool:
    """Whether a pattern matches a subject, its app or unit, the kind of subject, or a setting of the plan."""
    data = event.data
    plan = data.get("plan", ())
    names = {data.get("app", ""), data["action"], *data["action"].split(), *(setting["key"] for setting in plan)}
    for subject in {*data.get("subjects", ()), *(setting["subject"] for setting in plan)}:
        local = subject.partition("@")[0]
        names |= {subject, local, *local.split("/", 1)}
    return any(
        name == pattern or name.startswith(f"{pattern}.") or fnmatchcase(name, pattern)
        for pattern in map(fold, patterns)
        for name in map(fold, names)
    )
