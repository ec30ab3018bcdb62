"""Flattens specs to values by configuration key, such as `stop.grace` → `10s`.

A field's key is its name without `_s` or `_bytes`, unless `_KEYS` renames it or `_configured` restructures it.
"""

import hashlib
import math
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import cache
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct

from headworks.config.reading.value_parsers import size_text
from headworks.connector_api.lists.dates import FROM, UNTIL, VALID_FROM, VALID_UNTIL
from headworks.connector_api.lists.device_lists import Row, further, unpack
from headworks.connector_api.lists.node_lists import rows_by_name
from headworks.foundation.durations import duration_text
from headworks.foundation.sizes import pluralize
from headworks.model.cluster.placement import NodeChoice
from headworks.model.history.reports import DAY_MINUTES, ShiftSpec
from headworks.model.scheduling.triggers import Trigger
from headworks.model.stage.specs import ONLY_CHANGES
from headworks.names import short
from headworks.schedules.calendar import EVERY_DAY
from headworks.streams.kafka.connection import ClusterConnection

# By struct and field. An empty key puts a value, or the fields of a struct, directly under the parent's key.
_KEYS: dict[str, dict[str, str]] = {
    "PlatformSpec": {"name": "platform"},
    "UnitSpec": {
        "triggers": "trigger", "reload_signal": "reload", "cpus": "cpu_affinity", "resources": "limits",
        "container": "", "stage": "", "bindings": "bind", "streams": "engines.streams", "provides": "use",
        "more_ports": "publish.more", "peer_ports": "publish.peers", "on_apply": "trigger.on-apply",
        "content": "files", "follows": "depends_on", "log_file": "logs.file",
    },
    "StageSpec": {
        "source": "from", "targets": "to", "program": "command", "devices": "hosts", "lookups": "lookup", "rule": "",
        "dated_rows": "dates", "is_start_explicit": "start.explicit",
    },
    "ReportSpec": {
        "patterns": "keys", "listed": "keys", "dated_rows": "keys", "day_starts_minute": "day_starts",
        "lookups": "lookup",
    },
    "MeasureSpec": {"prices": "price", "peak_s": "over"},
    "StateSpec": {"size_bytes_max": "max_size"},
    "RuleSpec": {"silent_s": "silent_for", "forget_s": "forget_after"},
    "Container": {"shm_bytes": "shm_size", "user": "image.user", "directory": "image.directory"},
    "Provision": {"recipe": ""},
    "Binding": {"client": ""},
    "Client": {"namespace": "app"},
    "Restart": {"burst": "intensity.count", "interval_s": "intensity.interval"},
    "Ready": {"kind": "", "pattern": "log", "probe": ""},
    "Logs": {"keep_s": "keep_for"},
    "ServiceProxy": {
        "host": "listen.host", "port": "listen.port", "body_bytes_max": "max_body", "redirect_port": "redirect",
    },
    "TopicSpec": {
        "retention_s": "retention", "retention_bytes": "retention.size", "fixed_retention": "retention.explicit",
        "common_keys": "per_node.explicit",
    },
    "TopicSchema": {"text": "file"},
    "BrokerSpec": {"certificate": "tls.certificate", "key": "tls.key"},
    "SqlSpec": {"certificate": "tls.certificate", "key": "tls.key"},
    "ClusterConnection": {
        **{key: f"tls.{key}" for key in ("ca", "certificate", "key", "key_password", "check_host")},
        **{key: f"sasl.{key}" for key in ("mechanism", "username", "password")},
    },
    "FinishBy": {"at": ""},
    "Cron": {"expression": "cron", "offset_s": "spread", "days": ""},
    "Every": {"offset_s": "spread", "pause": "from"},
    "DayRule": {"run": "days", "exclude": "except"},
    "Calendar": {"added": "dates", "removed": "without"},
    "Hours": {"window": "calendar"},
    "After": {"units": "after"},
    "StoreChange": {"prefix": "change"},
    "File": {"folder": "path.directory", "pattern": "path.pattern"},
    "VolumeSpec": {"block": "kind"},
}  # fmt: skip
_SECTIONS = {"Data": "data", "File": "file"}  # triggers whose fields are nested in the file
# Fields that only repeat other settings.
_DERIVED = {
    "TopicSchema": ("edition",),
    "StageSpec": ("wiring", "instances", "node_lists"),
    "RuleSpec": ("name", "listed_labels", "has_variables"),
    "Cron": ("seed",),
    "Binding": ("variables", "dependencies", "templates"),
    "Client": ("unit",),
    "Probe": ("kind",),
    "DashboardSpec": ("name",),
    "ReportSpec": ("name",),
    "MeasureSpec": ("name", "kind", "follows_signal"),
    "VolumeSpec": ("name",),
    "TopicSpec": ("name", "origin"),
}


class Value(NamedTuple):
    """`raw` is comparable, and `shown` is a string or the words of a list. A section has the raw value `SECTION`."""

    raw: Any
    shown: str | tuple[str, ...]
    is_default: bool = False


SECTION = object()
Values = dict[str, Value]


def values_of(spec: Struct, fields: Collection[str] | None = None) -> Values:
    """The values of a spec, or of some of its fields. Empty values are omitted."""
    return dict(_struct_values("", spec, fields))


def mapping_values(settings: Mapping[str, Any]) -> Values:
    """The values of a declaration that is stored as written."""
    return dict(_values("", "", settings))


@cache
def defaults_of(struct: type[Struct]) -> dict[str, Any]:
    """The default of each field; `msgspec.NODEFAULT` if it is required."""
    return {
        field.name: field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
        for field in msgspec.structs.fields(struct)
    }


def _struct_values(prefix: str, spec: Any, fields: Collection[str] | None = None) -> Iterator[tuple[str, Value]]:
    struct = type(spec).__name__
    prefix = join_key(prefix, _SECTIONS.get(struct, ""))
    for field, default in defaults_of(spec.__class__).items():
        if field in _DERIVED.get(struct, ()) or (fields is not None and field not in fields):
            continue
        key = _KEYS.get(struct, {}).get(field, field.removesuffix("_s").removesuffix("_bytes"))
        if (struct, field) in (("Probe", "target"), ("MeasureSpec", "expression")):
            key = spec.kind if struct == "Probe" else "peak" if spec.peak_s else "cost" if spec.prices else spec.kind
        elif (struct, field) == ("PanelSpec", "field"):
            if spec.table or spec.bars:
                continue
            key = "trend.field" if spec.trend else "value"
        elif (struct, field) == ("MeasureSpec", "hold_s") and (spec.follows_signal or spec.is_derived):
            continue
        value = getattr(spec, field)
        if key and default is None and isinstance(value, Struct):
            yield join_key(prefix, key), Value(SECTION, "enabled")
        for path, item in _values(join_key(prefix, key), field, _configured(f"{struct}.{field}", value)):
            yield path, item._replace(is_default=True) if value == default else item


def _configured(field: str, value: Any) -> Any:
    """Convert a field that is not stored in the form in which it is written."""
    match field:
        case "UnitSpec.streams":
            value = _streams(value)
        case "PlatformSpec.engines":
            value = {**value, "streams": _streams(value.get("streams", "embedded"))}
        case "PlatformSpec.dashboards" | "PlatformSpec.reports" | "ReportSpec.measures":
            value = {item.name: item for item in value}
        case "PlatformSpec.shifts" | "ReportSpec.bands":
            value = {name: _hours([item for item in value if item.name == name]) for name in {i.name: i for i in value}}
        case "MeasureSpec.prices":
            value = {join_key(str(price.since or ""), price.band): price.amount for price in value}
        case "ReportSpec.lookups":
            value = {item.name: _rows_text(item.rows) for item in value}
        case "ReportSpec.listed":
            value = {row["name"]: {**row, "name": None, "": "listed"} for row in unpack(value)}
        case "ReportSpec.dated_rows" | "StageSpec.dated_rows":
            value = dict(map(_dated_row, unpack(value)))
        case "UnitSpec.depends_on" | "UnitSpec.follows":
            key = "follow" if field == "UnitSpec.follows" else "condition"
            value = {short(unit): {key: setting} for unit, setting in value.items()}
        case "StageSpec.devices" | "StageSpec.tags":
            value = {name: {**row, "name": None} for name, row in rows_by_name(value).items()}
        case "StageSpec.fields":
            value = {name.removeprefix("$"): definition for name, definition in value}
        case "TopicSpec.retention_s" if value is None:
            value = math.inf
        case _ if value is not None and field in _FORMATS:
            value = _FORMATS[field](value)
    return value


def _hours(entries: Sequence[ShiftSpec]) -> str | list[dict[str, Any]]:
    """The entries of one shift or band."""
    items = list[dict[str, Any]]()
    for entry in entries:
        start, stop = times_text((60 * entry.minute, 60 * ((entry.minute + entry.length_minutes) % DAY_MINUTES)))
        if not entries[1:] and (entry.is_rest or not entry.length_minutes):
            return "otherwise" if entry.is_rest else start
        days = None if entry.days == EVERY_DAY else entry.days
        items.append({"days": days, "start": start, "stop": stop if entry.length_minutes else None})
    return items


def _rows_text(packed: str) -> str:
    """The rows of a lookup have no names by which a plan could list their changes."""
    return f"{pluralize(len(unpack(packed)), 'row')} (sha256:{hashlib.sha256(packed.encode()).hexdigest()[:12]})"


def _dated_row(row: Row) -> tuple[str, Row]:
    """A row is identified by its name and start."""
    start, end = (row[name] and re.sub("T00:00:00.*", "", row[name]) for name in (FROM, UNTIL))
    labels = further(row, ("name", FROM, UNTIL))
    return row["name"] + (f" (from {start})" if start else ""), {VALID_FROM: start, VALID_UNTIL: end, **labels}


def _streams(address: str) -> Any:
    return ClusterConnection.from_url(address) if address.startswith("kafka://") else address


def times_text(seconds: tuple[int, ...]) -> list[str]:
    """Format times of day as `06:00`, with seconds only if they are set."""
    return [f"{at // 3600:02}:{at % 3600 // 60:02}" + (f":{at % 60:02}" if at % 60 else "") for at in seconds]


def weekdays_text(mask: int) -> str:
    """Format a bit mask of weekdays as `Mo Tu`."""
    return " ".join(name for bit, name in enumerate(("Su", "Mo", "Tu", "We", "Th", "Fr", "Sa")) if mask >> bit & 1)


_FORMATS: dict[str, Any] = {
    "UnitSpec.umask": "{:03o}".format,
    "UnitSpec.content": lambda digest: digest[:12],
    "Watch.files": lambda files: [directory + pattern for directory, pattern in files],
    "Calendar.weekdays": weekdays_text,
    "MeasureSpec.hold_s": lambda hold_s: hold_s or math.inf,
    "StageSpec.device_interval_s": lambda interval_s: interval_s or None,
    "ReportSpec.day_starts_minute": lambda minute: times_text((60 * minute,))[0],
    "Cron.blackouts": lambda blackouts: list(map(str, blackouts)),
    "Every.pause": lambda pause: "end" if pause else "clock",
    "VolumeSpec.block": lambda block: "block" if block else "filesystem",
    "OutboundSettings.ca": lambda pem: pem and f"sha256:{hashlib.sha256(pem.encode()).hexdigest()[:12]}",
    **dict.fromkeys(("Window.start", "Window.stop", "Window.restart"), times_text),
}


def _values(key: str, field: str, value: Any) -> Iterator[tuple[str, Value]]:
    if isinstance(value, NodeChoice):
        yield key, Value(value, str(value))
    elif isinstance(value, Trigger) and not value.__struct_fields__:
        yield key, Value(value, str(value.__struct_config__.tag))
    elif isinstance(value, Struct):
        yield from _struct_values(key, value)
    elif isinstance(value, Mapping):
        for name, item in value.items():  # an empty variable differs from an unset one
            path = join_key(key, str(name))
            yield from [(path, Value("", '""'))] if item == "" else _values(path, "", item)
    elif isinstance(value, tuple | list | frozenset):
        items = tuple(sorted(value) if isinstance(value, frozenset) else value)
        if items and isinstance(items[0], Struct | Mapping):
            for index, item in enumerate(items):
                yield from _values(f"{key}[{index}]" if index else key, field, item)
        elif items:
            yield key, Value(items, tuple(map(str, items)))
    elif value not in (None, "", msgspec.UNSET):
        yield key, scalar_value(field, value)


def scalar_value(field: str, value: Any) -> Value:
    """The field's name identifies durations and sizes."""
    if isinstance(value, bool):
        return Value(value, str(value).lower())
    if value == math.inf:
        return Value(value, "forever")
    if (field, value) == ("device_interval_s", ONLY_CHANGES):
        return Value(value, "changes")
    if field.endswith("_s"):
        return Value(value, duration_text(value) if value else "0")
    if "_bytes" in field:
        return Value(value, size_text(int(value)))
    return Value(value, f"{value:.12g}" if isinstance(value, float) else str(value))


def join_key(*parts: str) -> str:
    """Join the non-empty parts of a key."""
    return ".".join(filter(None, parts))
