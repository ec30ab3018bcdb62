"""Turns failed devices into conditions, one per cause.

A device of a list and a gateway each have their own. If the whole source has failed, the stage already has a condition,
which then names the devices. Beyond `LISTED_MAX`, the failures of a stage form a flood, like the alarms of a rule.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice

from msgspec.structs import replace

from headworks.foundation.control_characters import escape_controls
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.rules import alarm_id
from headworks.model.health.conditions import Condition, Kind
from headworks.model.signals.devices import (
    NAMED_MAX,
    DeviceGroup,
    device_id,
    gateway_id,
    other_devices_id,
    split_device_id,
)
from headworks.model.state import State
from headworks.names import short, unit_of
from headworks.signals.index import natural
from headworks.signals.states import StageDevices
from headworks.signals.table import DeviceTable

LISTED_MAX = 20  # per stage
GROUPED_MAX = 2000
SORTED_MAX = 2000  # keys; the order of more comes from the stage's index
OUTAGE_PREFIXES = ("", "hung", "stage", "stage-warning")  # of the IDs that can explain a stage's outage


def device_conditions(table: DeviceTable, alerts: Mapping[str, Alert]) -> Iterator[Condition]:
    """The failed devices and gateways of each connected source. Those with open alerts keep their place."""

    def rank(condition: Condition) -> tuple[bool, bool, str]:
        alert = alerts.get(condition.id)
        return alert is None or bool(alert.problem.group), condition.devices is None, natural(condition.id)

    for name in table.stages:
        if table.outage(name):
            continue
        of_gateways = list(_gateways(table, name, alerts))
        of_devices, device_count = _devices(table, name, alerts)
        yield from _with_flood(name, sorted((*of_gateways, *of_devices), key=rank), len(of_gateways) + device_count)


def with_devices(table: DeviceTable, conditions: Iterable[Condition]) -> Iterator[Condition]:
    """Add the affected devices to the conditions of stages, so that routes and silences can select them."""
    for condition in conditions:
        prefix, _, subject = condition.id.rpartition(":")
        name = unit_of(subject)
        stage = table.stages.get(name) if prefix in OUTAGE_PREFIXES else None
        if stage is not None and (prefix == "hung" or table.outage(name)):
            yield _naming(condition, table, name, stage.device_keys())
        elif stage is not None and prefix == "stage-warning" and not stage.status.is_list:
            yield _naming(condition, table, name, stage.status.faults)
        else:
            yield condition


def device_resolution(table: DeviceTable, state: State, id: str, text: str) -> str:
    """Why the alert of a device or a gateway is resolved; empty while its source cannot tell."""
    name, key = split_device_id(id)
    if (unit := state.unit(name)) is None:
        return f"{name} is no longer in the configuration"
    instances = filter(None, map(state.instances.get, unit.instance_names()))
    if not any(instance.up and not instance.held for instance in instances):
        return f"{name} was stopped"
    stage = table.stages.get(name)
    if stage is None or table.outage(name) or stage.status.is_starting:
        return ""
    if key and (alarm := _silence_alarm(stage, key, state.alerts)):
        return f"replaced by {alarm}: {text or id}"
    if key and (key in stage.status.faults or key in stage.overdue or _awaits_reading(stage, key, table.clock())):
        return ""
    return f"resolved: {text or id}"


def silence_predecessors(table: DeviceTable, alerts: Mapping[str, Alert]) -> dict[str, Alert]:
    """The acknowledged alerts of dead devices, by the IDs of the alarms on silence that replace them.

    The alarm of a whole topic is acknowledged only if all its devices are.
    """
    if not any(alert.taken_by and alert.problem.kind == Kind.DEVICE for alert in alerts.values()):
        return {}
    predecessors = dict[str, Alert]()
    for rule, devices in _watched_devices(table).items():
        acknowledged = {
            (name, key): alert
            for name, key in devices
            if (alert := alerts.get(device_id(name, key))) and alert.taken_by
            if table.stages[name].is_overdue(key, table.clock())
        }
        predecessors |= {alarm_id(rule, key): alert for (_, key), alert in acknowledged.items()}
        if len(acknowledged) == len(devices):
            predecessors[alarm_id(rule, "")] = acknowledged[devices[0]]
    return predecessors


def with_only_device(table: DeviceTable, problems: Mapping[str, Problem]) -> dict[str, Problem]:
    """If a rule on silence watches one device, its alarm is that of the whole topic. Name the device in it."""
    named = dict(problems)
    rules = (rule for stage in table.stages.values() for rule in stage.settings.silence_rules)
    if any(alarm_id(rule.name, "") in problems for rule in rules):
        for rule, devices in _watched_devices(table).items():
            if (
                (problem := problems.get(alarm_id(rule, "")))
                and len(devices) == 1
                and devices[0][1] not in problem.text
            ):
                named[problem.about] = replace(
                    problem, text=f"{problem.text}; affects {escape_controls(devices[0][1])}"
                )
    return named


def _watched_devices(table: DeviceTable) -> dict[str, list[tuple[str, str]]]:
    """The stages and keys of the devices of each rule on silence."""
    devices = dict[str, list[tuple[str, str]]]()
    for name, stage in table.stages.items():
        for key in stage.latest.by_key if stage.settings.silence_rules else ():
            for rule in stage.silence_rules(key):
                devices.setdefault(rule.name, []).append((name, key))
    return devices


def _silence_alarm(stage: StageDevices, key: str, alerts: Mapping[str, Alert]) -> str:
    """The open alert of a rule that reports a device as silent, alone or with its whole topic."""
    ids = (alarm_id(rule.name, subject) for rule in stage.silence_rules(key) for subject in (key, ""))
    return next((id for id in ids if id in alerts), "")


def _awaits_reading(stage: StageDevices, key: str, now_s: float) -> bool:
    """Neither a new rule on silence nor a retained message ends the failure of a sampled device."""
    if not (records := stage.records(key)) or stage.status.is_exhaustive:
        return False
    if stage.missing_since is not None or (records[-1].is_retained and stage.timing(key).interval_s):
        return True
    return bool(stage.silence_rules(key)) and stage.is_overdue(key, now_s)


def _with_flood(name: str, failures: Sequence[Condition], count: int) -> Iterator[Condition]:
    yield from failures[:LISTED_MAX]
    if others := failures[LISTED_MAX:]:
        id = other_devices_id(name)
        yield _condition(name, id, f"further devices of {name} have failed, currently {count - LISTED_MAX:,}")
        yield from (replace(condition, group=id) for condition in others[:GROUPED_MAX])


def _gateways(table: DeviceTable, name: str, alerts: Mapping[str, Alert]) -> Iterator[Condition]:
    stage = table.stages[name]
    faults, by_gateway = stage.status.faults, dict[str, list[str]]()
    for key, fault in faults.items():
        if fault.gateway:
            by_gateway.setdefault(fault.gateway, []).append(key)
    for address, keys in by_gateway.items():
        yield _naming(_condition(name, gateway_id(name, address), faults[keys[0]].reason), table, name, set(keys))
    id, silent = gateway_id(name, stage.header.source), stage.silent_together
    if any(stage.overdue[key] or id in alerts for key in silent):
        yield _naming(_condition(name, id, f"{name} receives nothing from any device"), table, name, silent)


def _devices(table: DeviceTable, name: str, alerts: Mapping[str, Alert]) -> tuple[list[Condition], int]:
    """The conditions that may be listed or grouped, and the number of all failures."""
    stage = table.stages[name]
    prefix = device_id(name, "")
    subjects = (split_device_id(id)[1] for id in alerts if id.startswith(prefix))
    alerted = {key for key in subjects if device_id(name, key) in alerts}

    def faulty(key: str) -> tuple[str, str]:
        fault = stage.status.faults[key]
        return f"{'is disconnected' if fault.is_unreachable else 'has bad readings'}: {fault.reason}", ""

    def stale(key: str) -> tuple[str, str]:
        reason = stage.health(key, "", stage.header.sent_s).reason
        return f"is stale: {reason}", "check the device, or retire it if it was removed"

    def invalid(_: str) -> tuple[str, str]:
        return (
            "has bad readings: a current value is invalid",
            "check the sensor, or whether the device is offline (last will)",
        )

    faults = stage.status.faults if stage.status.is_list else {}
    reported_faults = {key for key, fault in faults.items() if fault.is_confirmed and not fault.gateway}
    confirmed = {key for key, is_confirmed in stage.overdue.items() if is_confirmed}
    alerted_stale = alerted & stage.overdue.keys()
    only_invalid = stage.invalid - confirmed - alerted_stale
    if stage.settings.silence_rules:
        only_invalid = {key for key in only_invalid if not _silence_alarm(stage, key, alerts)}
    causes: dict[Callable[[str], tuple[str, str]], set[str]] = {
        faulty: reported_faults | (alerted & faults.keys()),
        stale: (confirmed - stage.silent_together) | alerted_stale,
        invalid: only_invalid,
    }
    conditions = []
    for describe, keys in causes.items():
        for key in (keys & alerted).union(_first(table, name, keys - alerted, LISTED_MAX + GROUPED_MAX)):
            description, fix = describe(key)
            condition = _condition(name, device_id(name, key), f"device {key or short(name)} {description}")
            conditions.append(replace(condition, labels=stage.labels(key), fix=fix))
    return conditions, sum(map(len, causes.values()))


def _first(table: DeviceTable, name: str, keys: Collection[str], count: int) -> list[str]:
    """The first of some devices of a stage, in natural order. `keys` is a set or a dictionary."""
    if len(keys) <= SORTED_MAX:
        return sorted(keys, key=natural)[:count]
    return list(islice(filter(keys.__contains__, table.index(name, None).keys(is_natural=True)), count))


def _group(table: DeviceTable, name: str, keys: Collection[str]) -> DeviceGroup:
    """Among many devices, one stands for all that have the same labels."""
    named = [key for key in _first(table, name, keys, NAMED_MAX + 1) if key]
    others: Iterable[str] = filter(None, keys)
    if len(keys) > SORTED_MAX:
        labels = table.index(name, None).labels
        others = {labels.get(key): key for key in others}.values()
    group = DeviceGroup.of({key: table.stages[name].labels(key) for key in (*named, *others)})
    count = len(keys) - ("" in keys)
    prefix = _shared_prefix(min(filter(None, keys)), max(keys)) if count > NAMED_MAX else ""
    return replace(group, count=count, prefix=prefix)


def _shared_prefix(first: str, last: str) -> str:
    differences = (index for index, (a, b) in enumerate(zip(first, last, strict=False)) if a != b)
    return first[: next(differences, len(first))]


def _condition(stage: str, id: str, text: str) -> Condition:
    return Condition(id, text, command="hw values devices --state failed", affects=(stage,), kind=Kind.DEVICE)


def _naming(condition: Condition, table: DeviceTable, name: str, keys: Collection[str]) -> Condition:
    group = _group(table, name, keys)
    if not group.count:
        return condition
    text = condition.text
    if group.count > 1 or group.keys[0] not in text:
        more = f" and {group.count - len(group.keys):,} more" if group.count > len(group.keys) else ""
        text += f"; affects {', '.join(group.keys)}{more}"
    return replace(condition, text=text, labels=group.shared_labels, devices=group)
