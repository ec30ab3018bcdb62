"""Plans a configuration change: the step that each unit takes, and why. Pure.

    none      the unit is unchanged
    create    the unit is new
    reload    settings change while its processes keep running: triggers, restart policy, probes, instance count,
              and any change to a task, which takes effect at its next run
    restart   a run setting of a service changed (`model/digests.py`), or it follows a unit that restarts
    recreate  the unit changes kind, between service and task or between a single and numbered instances
    remove    the unit is no longer declared
    run       a release task, or a changed task with `trigger: on-apply`

The first matching rule applies. A plan's token identifies both configurations, so applying the plan after either has
changed is a conflict.

Reasons are summaries; `differences/` lists every setting in full.

Read next: `reading/variables.py`, which explains why a changed variable appears here as a changed command.
"""

import hashlib
import math
import re
from collections.abc import Iterator, Mapping
from typing import Any, Literal

import msgspec

from headworks.config.differences.compare import (
    NOT_COMPARED,
    changed_settings,
    involves_secrets,
    renamed_units,
    section_of,
)
from headworks.config.differences.masking import masked
from headworks.config.differences.values import scalar_value, times_text, weekdays_text
from headworks.config.reading.value_parsers import size_text
from headworks.connector_api.lists.node_lists import rows_by_name
from headworks.connector_api.registry import shown_address
from headworks.foundation.durations import duration_text
from headworks.foundation.redact import Redactor
from headworks.home import Layout
from headworks.model.changes import SettingChange
from headworks.model.cluster.placement import NodeChoice
from headworks.model.digests import config_digest, run_settings
from headworks.model.recipes.bindings import ACCOUNTS
from headworks.model.scheduling.triggers import After, Cron, Data, Every, File, Hours, StoreChange, Trigger
from headworks.model.specs import (
    EnvFile,
    FinishBy,
    PlatformSpec,
    TopicSpec,
    UnitSpec,
)
from headworks.model.stage.specs import StageSpec
from headworks.model.supervision.containers import Container
from headworks.model.supervision.resource_limits import ResourceLimits
from headworks.schedules.calendar import Calendar, DayRule
from headworks.streams.kafka.connection import ClusterConnection

Step = Literal["none", "create", "reload", "restart", "recreate", "remove", "run"]
_CONFIG_KEYS = {  # spec field → configuration key
    "triggers": "trigger",
    "follows": "depends_on.follow",
    "timeout_s": "timeout",
    "watchdog_s": "watchdog",
    "reload_signal": "reload",
    "lease_s": "lease",
    "cpus": "cpu_affinity",
    "resources": "limits",
    "container": "image",
}
_PARTS = {  # nested spec field → configuration key
    "finish_by.at.expression": "finish_by.time",
    "finish_by.at": "finish_by",
    "trigger.expression": "trigger.cron",
    "days.run.weekdays": "days",
    "days.run": "days",
    **{f"streams.{key}": f"streams.tls.{key}" for key in ("ca", "certificate", "key", "check_host")},
    **{f"streams.{key}": f"streams.sasl.{key}" for key in ("mechanism", "username", "password")},
}
_DAILY = re.compile(r"(?:(\d+) )?(\d+) (\d+) \* \* \*")  # the cron expression of a time of day
_TOPIC_KEYS = {"retention_s": "retention", "retention_bytes": "retention.size", "backoff_s": "backoff"}
_STAGE_KEYS = {"source": "from", "targets": "to", "program": "command", "devices": "hosts"}
_BYPASSED = ("sql", "program", "plugin", "window_s")  # the settings that `bypass: true` removes from a stage
TEXT_MAX = 60  # characters of a value in a reason
CONTEXT_CHARS = 20  # shown before the first difference of two long values


class Change(msgspec.Struct, frozen=True):
    """The change to one unit. `fields` lists the keys that differ, and `why` describes each difference."""

    unit: str
    step: Step
    fields: tuple[str, ...] = ()
    why: tuple[str, ...] = ()


class TopicChange(msgspec.Struct, frozen=True):
    """The change to one topic. `why` also reports which records would be deleted."""

    topic: str
    step: Literal["create", "change", "release"]
    why: tuple[str, ...] = ()


class PoolChange(msgspec.Struct, frozen=True):
    """The change to one pool."""

    pool: str
    step: Literal["create", "change", "remove"]
    why: str


class Plan(msgspec.Struct, frozen=True):
    """The changes to all units, in the order of the new file with removed units last, and to topics and pools.

    `token` identifies the plan. `store` holds the old and the new address if the cluster store moves.
    """

    changes: tuple[Change, ...]
    token: str
    old_digest: str = ""
    new_digest: str = ""
    topics: tuple[TopicChange, ...] = ()
    store: tuple[str, str] | None = None
    pools: tuple[PoolChange, ...] = ()
    settings: tuple[SettingChange, ...] = ()
    renamed: dict[str, str] = {}  # former names; `changes` lists these units as created and removed

    @property
    def changed(self) -> bool:
        return self.old_digest != self.new_digest

    @property
    def restarted(self) -> set[str]:
        """The units that start with new processes."""
        return {change.unit for change in self.changes if change.step in ("restart", "recreate", "create")}


def plan(old: PlatformSpec | None, new: PlatformSpec, redactor: Redactor | None = None) -> Plan:
    """Compare the applied configuration with a new one. `redactor` adds known secrets to those that are hidden."""
    redactor = redactor or Redactor(())
    before = old.units if old is not None else {}
    changes = [_change(before.get(name), unit) for name, unit in new.units.items()]
    settings = tuple(changed_settings(old, new, redactor))
    changes = _without_secrets(changes, before, new.units, settings, redactor)
    changes = _with_followers(changes, new)
    changes += [
        Change(name, "remove", (), ("no longer in the configuration; stopped if running",))
        for name in before
        if name not in new.units
    ]
    digests = ((old.digest or config_digest(old)) if old is not None else "", config_digest(new))
    token = hashlib.blake2b("/".join(digests).encode(), digest_size=8).hexdigest()
    topics = tuple(_topics(old.topics if old is not None else {}, new.topics))
    addresses = [spec.engines.get("store", "embedded") for spec in (old, new) if spec is not None]
    shown = [masked("engines.store", address, redactor) for address in addresses]
    store = (shown[0], shown[-1]) if addresses[0] != addresses[-1] else None
    pools = tuple(_pools(old.pools if old is not None else {}, new.pools))
    renamed = renamed_units(before, new.units)
    return Plan(tuple(changes), token, *digests, topics, store, pools, settings, renamed)


def _without_secrets(
    changes: list[Change],
    old: Mapping[str, UnitSpec],
    new: Mapping[str, UnitSpec],
    settings: tuple[SettingChange, ...],
    redactor: Redactor,
) -> list[Change]:
    """Replace reasons that could quote a secret with the redacted settings. A shortened secret is unrecognizable."""
    reasons: dict[str, list[str]] = {
        change.unit: []
        for change in changes
        if change.fields and involves_secrets(old[change.unit], new[change.unit], redactor)
    }
    for setting in settings:
        if setting.subject in reasons:
            reasons[setting.subject].append(str(setting).removeprefix(f"{section_of(new[setting.subject])}."))
    return [msgspec.structs.replace(change, why=tuple(reasons.get(change.unit, change.why))) for change in changes]


def _pools(old: Mapping[str, int], new: Mapping[str, int]) -> Iterator[PoolChange]:
    for name, slots in new.items():
        if name not in old:
            yield PoolChange(name, "create", f"slots: {slots}")
        elif slots != old[name]:
            yield PoolChange(name, "change", f"slots: {old[name]} → {slots}")
    for name in sorted(old.keys() - new):
        yield PoolChange(name, "remove", "no longer in the configuration; one slot remains for deployed apps")


def _with_followers(changes: list[Change], new: PlatformSpec) -> list[Change]:
    """Propagate restarts transitively to the services that follow a restarted unit."""
    by_unit = {change.unit: change for change in changes}
    followers: dict[str, list[str]] = {}
    for name, unit in new.units.items():
        for other in unit.follows:
            followers.setdefault(other, []).append(name)
    pending = [change.unit for change in changes if change.step in ("restart", "recreate")]
    while pending:
        restarted = pending.pop()
        for name in followers.get(restarted, ()):
            if by_unit[name].step in ("none", "reload"):
                reasons = (*by_unit[name].why, f"follows the restart of {restarted}")
                by_unit[name] = msgspec.structs.replace(by_unit[name], step="restart", why=reasons)
                pending.append(name)
    return list(by_unit.values())


def _topics(old: Mapping[str, TopicSpec], new: Mapping[str, TopicSpec]) -> Iterator[TopicChange]:
    for name, topic in new.items():
        if name not in old:
            yield TopicChange(name, "create", ("newly declared",))
            continue
        before, after = (_topic_settings(spec) for spec in (old[name], topic))
        pairs = {key: (before.get(key), after.get(key)) for key in {**before, **after}}
        reasons = tuple(
            f"{key}: {_transition(_format_value(a), _format_value(b))}" for key, (a, b) in pairs.items() if a != b
        )
        if reasons:
            yield TopicChange(name, "change", (*reasons, *_deletions(old[name], topic)))
    for name in old:
        if name not in new:
            yield TopicChange(name, "release", ("no longer in the configuration; its records are kept",))


def _deletions(old: TopicSpec, new: TopicSpec) -> Iterator[str]:
    """Describe the existing records that the change deletes."""
    if new.compact and not old.compact:
        yield "deletes records without a key and all but the newest record of each key"
    if new.retention_s is not None and new.retention_s < (old.retention_s or math.inf):
        yield f"deletes records older than {duration_text(new.retention_s)}"
    if new.retention_bytes is not None and new.retention_bytes < (old.retention_bytes or math.inf):
        yield f"deletes the oldest records of partitions larger than {size_text(new.retention_bytes)}"


def _topic_settings(topic: TopicSpec) -> dict[str, Any]:
    """A topic's settings by configuration key. A schema is represented by its version."""
    fields = msgspec.structs.asdict(topic)
    schema = topic.schema
    settings = {f"settings.{name}": value for name, value in topic.settings.items()}
    del fields["origin"], fields["schema"], fields["settings"], fields["fixed_retention"], fields["common_keys"]
    schema_keys = {} if schema is None else {"schema": schema.version, "compatibility": schema.compatibility}
    if schema is not None:
        schema_keys |= {
            "violation": schema.violation,
            **{f"convert.{name}": sql for name, sql in schema.convert.items()},
        }
    fields["retention_s"] = "forever" if topic.retention_s is None else duration_text(topic.retention_s)
    if topic.fixed_retention:
        fields["retention_s"] += " (explicit)"
    if topic.common_keys:
        fields["per_node"] = "false (explicit)"
    fields["retention_bytes"] = None if topic.retention_bytes is None else size_text(topic.retention_bytes)
    fields["backoff_s"] = duration_text(topic.backoff_s)
    named = {_TOPIC_KEYS.get(name, name): value for name, value in fields.items()}
    return {**named, "schema": "", "compatibility": "", "violation": "", **schema_keys, **settings}


def _change(old: UnitSpec | None, new: UnitSpec) -> Change:
    if old is None:
        return Change(new.full_name, "create", (), ("newly declared",))
    ignored = NOT_COMPARED | ({"version"} if old.content and new.content else set())  # only the content counts
    fields = [
        name for name in new.__struct_fields__ if name not in ignored and getattr(old, name) != getattr(new, name)
    ]
    reasons = tuple(dict.fromkeys(_explain_unit(old, new, fields)))
    restarts = bool(fields) and _run_settings_differ(old, new)
    step: Step = "none"
    if "kind" in fields or _is_numbered(old) != _is_numbered(new):
        step = "recreate"
    elif new.kind == "service" and restarts:
        step = "restart"
    elif new.on_apply and restarts:
        step = "run"
    elif fields:
        step = "reload"
    return Change(new.full_name, step, tuple(dict.fromkeys(_CONFIG_KEYS.get(name, name) for name in fields)), reasons)


def _run_settings_differ(old: UnitSpec, new: UnitSpec) -> bool:
    """Ignores `leased`, which the cluster sets after planning."""
    before, after = (run_settings(msgspec.structs.replace(unit, leased=False)) for unit in (old, new))
    return before != after


def _only_chain_differs(old: StageSpec | None, new: StageSpec | None) -> bool:
    """A running stage fetches the wiring of its chain, so a change to it needs no restart."""
    return old is not None and new is not None and msgspec.structs.replace(old, wiring=new.wiring) == new


def _explain_unit(old: UnitSpec, new: UnitSpec, fields: list[str]) -> Iterator[str]:
    if (old.stage is None) != (new.stage is None):
        yield "becomes a stage" if new.stage else "no longer a stage"
        fields = [name for name in fields if name not in ("stage", "command")]
    if old.env.get(ACCOUNTS) != new.env.get(ACCOUNTS) and ACCOUNTS in new.env and _is_in_recipe(new):
        yield "bindings changed"
        old = msgspec.structs.replace(old, env={**old.env, ACCOUNTS: new.env[ACCOUNTS]})
    for name in fields:
        if name == "directory" and _is_in_recipe(old) and _is_in_recipe(new):
            yield "recipe changed"
        elif name == "stage" and old.stage and new.stage:
            yield from _explain_stage(old.stage, new.stage, _BYPASSED if "bypass" in fields else ())
        elif name == "bindings":
            yield from _explain_change(
                "bind", *(tuple(binding.client.service for binding in unit.bindings) for unit in (old, new))
            )
        elif name == "resources":
            yield from _explain_change(name, old.resources or ResourceLimits(), new.resources or ResourceLimits())
        elif name == "container":
            reasons = _explain_change(name, old.container or Container(""), new.container or Container(""))
            yield from (reason.removeprefix("image.") for reason in reasons)
        elif name == "provides":
            yield "its ports, version or binding variables changed"
        else:
            yield from _explain_change(name, getattr(old, name), getattr(new, name))


def _is_in_recipe(unit: UnitSpec) -> bool:
    return unit.directory.startswith(f"${{home}}/{Layout.RECIPES}/")


def _explain_stage(old: StageSpec, new: StageSpec, omitted: tuple[str, ...]) -> Iterator[str]:
    """Describe the changes by configuration key, omitting derived fields."""
    if _only_chain_differs(old, new):
        yield "other stages in its chain changed"
    for name in new.__struct_fields__:
        key, before, after = _STAGE_KEYS.get(name, name), getattr(old, name), getattr(new, name)
        if before == after or name in ("wiring", "instances", "node_lists", *omitted):
            continue
        if key in ("from", "to"):
            before, after = (
                " ".join(map(shown_address, value if key == "to" else [value])) for value in (before, after)
            )
            yield f"{key}: settings changed for {after}" if before == after else f"{key}: {before} → {after}"
        elif key in ("hosts", "tags"):
            yield f"{key}: {_explain_rows(before, after)}"
        elif key == "dated_rows":
            yield "the dates of its list changed"
        else:
            yield from _explain_change(key, before, after)


def _explain_rows(old: str, new: str) -> str:
    """Name the rows that differ between two packed lists."""
    before, after = rows_by_name(old), rows_by_name(new)
    changes = {
        "added": [name for name in after if name not in before],
        "removed": [name for name in before if name not in after],
        "changed": [name for name, row in after.items() if before.get(name, row) != row],
    }
    described = (f"{verb} {len(names)} ({_truncate(', '.join(names))})" for verb, names in changes.items() if names)
    return ", ".join(described) or "order or format changed"


def _is_numbered(unit: UnitSpec) -> bool:
    return unit.instances is not None or unit.concurrency is not None


def _explain_change(name: str, old: Any, new: Any) -> list[str]:
    """Describe a changed value as `nice: 0 → 5`, and each changed entry of a map as `env.LOG: info → debug`."""
    label = _CONFIG_KEYS.get(name, name)
    if name == "content":
        return ["files changed"]
    if name == "streams" and "?" in old + new:  # only the settings that differ
        before, after = (ClusterConnection.from_url(text) for text in (old, new))
        return _explain_change("engines.streams", before, after)
    if name.endswith(".blackouts"):
        removed, added = (
            [str(item) for item in items if item not in others] for items, others in ((old, new), (new, old))
        )
        return [f"{label}: {_transition(_format_value(', '.join(removed)), _format_value(', '.join(added)))}"]
    if _are_alike(old, new) and not isinstance(new, NodeChoice):  # recurse into the fields
        parts = ((field, getattr(old, field), getattr(new, field)) for field in old.__struct_fields__)
        return [reason for field, a, b in parts if a != b for reason in _explain_change(f"{label}.{field}", a, b)]
    if isinstance(old, tuple) and isinstance(new, tuple) and len(old) == len(new) and all(map(_are_alike, old, new)):
        return [reason for a, b in zip(old, new, strict=True) if a != b for reason in _explain_change(name, a, b)]
    if isinstance(old, frozenset) and isinstance(new, frozenset):  # dates: a calendar may have very many
        return [f"{label}: removed {_truncate(_format_value(old - new))}, added {_truncate(_format_value(new - old))}"]
    if label.endswith((".window.start", ".window.stop", ".window.restart")):
        old, new = times_text(old), times_text(new)
    elif label.endswith(".weekdays"):
        old, new = weekdays_text(old), weekdays_text(new)
    if isinstance(old, dict) and isinstance(new, dict):
        keys = [key for key in {**old, **new} if old.get(key) != new.get(key)]
        return [
            f"{label}.{key}: {_transition(_format_value(old.get(key)), _format_value(new.get(key)))}" for key in keys
        ]
    return [f"{_key(label)}: {_transition(_value(name, old), _value(name, new))}"]


def _key(field: str) -> str:
    """Translate a spec field to its configuration key: `stop.grace_s` → `stop.grace`."""
    for part, name in _PARTS.items():
        field = field.replace(part, name)
    return field.replace("offset_s", "spread").removesuffix("_s").removesuffix("_bytes")


def _value(field: str, value: Any) -> str:
    """Format a value as in the file. The field's name identifies durations, sizes and paths."""
    if field.endswith("device_interval_s") and not value:
        return _format_value(None)
    if isinstance(value, int | float) and math.isfinite(value):
        if field.endswith("_s"):  # a negative duration stands for a word, such as `changes`
            return duration_text(value) if value >= 0 else str(scalar_value(field.rpartition(".")[2], value).shown)
        if field.endswith("_bytes"):
            return size_text(int(value))
    if field.rpartition(".")[2] == "files" and value and isinstance(value[0], tuple):  # of `watch`
        return _format_value([folder + pattern for folder, pattern in value])
    if field.startswith("finish_by") and isinstance(value, str) and (daily := _DAILY.fullmatch(value)):
        second, minute, hour = (int(group or 0) for group in daily.groups())
        return f"{hour:02}:{minute:02}" + (f":{second:02}" if second else "")
    if isinstance(value, FinishBy):
        return _finish_by(value)
    return weekdays_text(value) if field == "weekdays" else _format_value(value)


def _finish_by(due: FinishBy) -> str:
    """Format a deadline as `06:00`, followed by its options."""
    days = due.at.days.run if due.at.days is not None else None
    options = [f"days {_format_value(days)}"] if days is not None else []
    return ", ".join([_value("finish_by.time", due.at.expression), *options, *(["stop true"] if due.stop else [])])


def _are_alike(old: Any, new: Any) -> bool:
    return isinstance(old, msgspec.Struct) and type(old) is type(new)


def _trigger(trigger: Trigger) -> str:
    """Format a trigger as in the file."""
    match trigger:
        case Cron():
            return f"cron {trigger.expression}"
        case Every():
            return f"every {duration_text(trigger.every_s)}"
        case Hours():
            hours = "-".join(",".join(times_text(times)) for times in (trigger.window.start, trigger.window.stop))
            return f"calendar {weekdays_text(trigger.window.days.weekdays)} {hours}"
        case After():
            return "after " + (" or " if trigger.any else " and ").join(map(" ".join, trigger.units.items()))
        case StoreChange():
            return f"change {trigger.prefix}"
        case Data():
            return f"data {trigger.topic}"
        case File():
            return f"file {trigger.pattern} in {trigger.folder}"
        case _:
            return str(trigger.__struct_config__.tag)


def _format_value(value: Any) -> str:
    """Format a value for display."""
    if value is None or value in ((), [], {}, "", frozenset()):
        return "(none)"
    if isinstance(value, Trigger):
        text = _trigger(value)
    elif isinstance(value, NodeChoice):
        text = str(value)
    elif isinstance(value, EnvFile):
        text = value.path if value.required else f"{value.path} (optional)"
    elif isinstance(value, msgspec.Struct):
        parts = {key: getattr(value, key) for key in value.__struct_fields__}
        if isinstance(value, DayRule):  # omit the parts that have their default
            parts = {key: part for key, part in parts.items() if part != getattr(DayRule(), key)}
            if list(parts) == ["run"] and value.run == Calendar(weekdays=value.run.weekdays):
                return weekdays_text(value.run.weekdays)
        described = (f"{_key(key)} {_value(key, part)}" for key, part in parts.items() if part)
        text = ", ".join(described) or type(value).__name__
    elif isinstance(value, frozenset):
        text = " ".join(sorted(map(str, value)))
    elif isinstance(value, (list, tuple)):
        text = (", " if isinstance(value[0], Trigger) else " ").join(map(_format_value, value))
    elif isinstance(value, float):
        text = f"{value:.12g}"
    elif isinstance(value, bool):
        text = str(value).lower()
    else:
        text = str(value)
    return text


def _transition(old: str, new: str) -> str:
    """`old → new`. Long values are shortened around their first difference."""
    common = next(
        (index for index, (a, b) in enumerate(zip(old, new, strict=False)) if a != b), min(len(old), len(new))
    )
    if max(len(old), len(new)) > TEXT_MAX and common > TEXT_MAX - CONTEXT_CHARS:
        old, new = (f"…{text[common - CONTEXT_CHARS :]}" for text in (old, new))
    return f"{_truncate(old)} → {_truncate(new)}"


def _truncate(text: str) -> str:
    return text if len(text) <= TEXT_MAX else text[: TEXT_MAX - 1] + "…"
