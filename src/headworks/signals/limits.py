"""The conditions of limits that drop devices or named values. Pure.

A dropped device leaves no trace, so nothing shows when the last one has returned. A condition therefore lasts for a
fixed time after the last loss.
"""

from collections.abc import Iterator, Mapping

from headworks.model.health.conditions import Condition, Kind
from headworks.model.signals.device_readings import (
    BYTES_LIMIT,
    BYTES_MAX,
    KEY_BYTES_MAX,
    RECORD_BYTES_MAX,
    RECORDS_LIMIT,
    RECORDS_MAX,
    SIZE_LIMIT,
)
from headworks.names import short, unit_of
from headworks.signals.table import DeviceTable
from headworks.values.embedded import NAMES_MAX

DEVICES, VALUES = "stage-limit", "values-limit"  # prefixes of IDs
LASTS_S = 3600.0
_EVICTS = "so the devices that have been silent longest are no longer listed or watched"
_PROBLEMS = {  # each with its remedy
    RECORDS_LIMIT: (
        f"has reached the limit of {RECORDS_MAX:,} latest records, {_EVICTS}",
        "divide the devices among several stages, or give all messages of a device the same key and fields",
    ),
    BYTES_LIMIT: (
        f"has reached the limit of {BYTES_MAX >> 20} MiB of latest records, {_EVICTS}",
        "divide the devices among several stages, or keep fewer `fields`",
    ),
    SIZE_LIMIT: (
        f"has stored records above {RECORD_BYTES_MAX >> 10} KiB or with keys above {KEY_BYTES_MAX:,} bytes, "
        "which do not count as readings of their devices",
        "keep fewer `fields`, or shorten the keys",
    ),
}


def device_limit_conditions(table: DeviceTable) -> Iterator[Condition]:
    """One condition for each stage whose devices a limit has recently dropped."""
    now_s = table.clock()
    for name, stage in table.stages.items():
        recent = {limit for limit, dropped_s in stage.header.dropped_s.items() if now_s - dropped_s < LASTS_S}
        if problems := [problem for limit, problem in _PROBLEMS.items() if limit in recent]:
            text = "; ".join(f"{name} {description}" for description, _ in problems)
            yield _condition(DEVICES, name, text, "; ".join(remedy for _, remedy in problems))


def value_limit_conditions(refused_s: Mapping[str, float], now_s: float) -> Iterator[Condition]:
    """One condition for each unit that has recently been refused a new name. See `Embedded.refused_s`."""
    recent = {unit_of(instance) for instance, time_s in refused_s.items() if now_s - time_s < LASTS_S}
    for name in sorted(recent):
        text = (
            f"{name} cannot publish further live values, because the node has reached the limit of {NAMES_MAX:,} names"
        )
        yield _condition(VALUES, name, text, "delete unused values with `DELETE /v1/values`, or publish fewer")


def _condition(prefix: str, unit: str, text: str, fix: str) -> Condition:
    command = f"hw why {short(unit)}"
    return Condition(f"{prefix}:{unit}", text, fix, command, affects=(unit,), kind=Kind.STAGE_WARNING)
