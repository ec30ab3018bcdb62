"""Detects renames that would duplicate or skip records, because positions are stored under the name of their unit.

`validate.py`, `validate_release.py` and `hw plan` reject such a change.
"""

import posixpath
import re
from collections import Counter
from collections.abc import Mapping
from fnmatch import fnmatchcase

from headworks.connector_api.registry import SOURCES, TARGETS, connector_by_prefix, parse_address
from headworks.core.scheduling.trigger_queues import abandoned_queues
from headworks.errors import Refused
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import SHARED, Address, without_topic_options
from headworks.names import short, split_app

Ways = dict[tuple[str, str, str, str], UnitSpec]
_CREDENTIALS = re.compile(r"(?<=://)(?:\$\{[^}]*\}|[^/?@])*+@")
_NAME_OPTION = re.compile(r"[?&]name=([^&]+)")
_STORES = {
    name: target
    for name, target in TARGETS.items()
    if target.scheme.is_local or target.scheme.is_database or target.archive
}
_MAINTENANCE_OPTIONS = ("retention", "merge", "numbers")
_WRITING_OPTIONS = ("every", *(option for store in _STORES.values() for option in store.writing_options))
REWIRE = "to remove or reorder stages, change their `from` and leave each `to` unchanged"


def check_renamed(old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]) -> None:
    """Raise Refused if a new stage would copy the source of a removed stage to its target from the beginning.

    Likewise if a new data trigger would skip the queue of a removed one, or a device would get another key.
    """
    _check_triggers(old, new)
    _check_device_names(old, new)
    before, now = _routes(old), _routes(new)
    _check_replaced(before, now)
    _check_replaced(_by_destination(before), _by_destination(now), only_same_records=True)
    _check_shortcuts(before, now)
    _check_respelled(before, now)


def _check_triggers(old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]) -> None:
    for former, queue in abandoned_queues(old, new):
        app, name = split_app(former.unit)
        written = name if app == new[queue.unit].app else former.unit
        raise Refused(
            f"cannot replace the data trigger of {short(former.unit)} with that of {short(queue.unit)}: the new "
            f"trigger would skip the unprocessed records of {queue.trigger.topic}",
            hint=f"in its `data:`, set `formerly: {written}` to keep them, or `start: newest` to skip them",
            code="renamed_stage",
        )


def _check_device_names(old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]) -> None:
    """Rules, reports and the history know a single device by its key: the option `name`, or else its stage's name."""
    former_devices, devices = _single_devices(old), _single_devices(new)
    keys = {key for key, _ in devices.values()}
    patterns = {unit.stage.rule.name: unit.stage.rule.key for unit in new.values() if unit.stage and unit.stage.rule}
    for address, (key, unit) in devices.items():
        former_key, former = former_devices.get(address, (key, unit))
        if former_key in keys:
            continue
        change = f"change the key of the readings of {short(former.full_name)} from {former_key} to {key}"
        keep = f"to keep the key, add `name={former_key}` to the options in `from`"
        for rule, pattern in patterns.items():
            if pattern and fnmatchcase(former_key, pattern) and not fnmatchcase(key, pattern):
                hint = f"{keep}; or change the `key` of the rule, and of your reports and dashboards"
                raise Refused(f"cannot {change}: the rule {rule} would miss them", hint=hint, code="renamed_stage")
        if unit.name != former.name and unit.stage and not _NAME_OPTION.search(unit.stage.source):
            hint = f"{keep}; to begin a new history, add `name={key}`"
            raise Refused(f"cannot {change} by renaming the stage", hint=hint, code="renamed_stage")


def _single_devices(units: Mapping[str, UnitSpec]) -> dict[tuple[str, str], tuple[str, UnitSpec]]:
    """The key and the stage of each device without a list, by its app and its address without options."""
    devices = dict[tuple[str, str], tuple[str, UnitSpec]]()
    counts = Counter[tuple[str, str]]()
    for unit in units.values():
        source = unit.stage and connector_by_prefix(SOURCES, unit.stage.source)
        if unit.stage and source and "name" in source.options and not unit.stage.devices:
            option, address = _NAME_OPTION.search(unit.stage.source), (unit.app, unit.stage.source.partition("?")[0])
            devices[address] = option[1] if option else unit.name, unit
            counts[address] += 1
    return {address: device for address, device in devices.items() if counts[address] == 1}


def _check_replaced(before: Ways, now: Ways, *, only_same_records: bool = False) -> None:
    removed = {route[1:]: (route[0], unit) for route, unit in before.items() if route not in now}
    for route, unit in now.items():
        if route not in before and route[1:] in removed and unit.stage is not None and unit.stage.start == "oldest":
            name, former = removed[route[1:]]
            if only_same_records and _processing(former) != _processing(unit):
                continue
            renamed = (
                f"set `formerly: {name.partition('.')[2]}` to keep the position; to start over, remove the old "
                "stage first"
            )
            change = f"replace the stage {short(former.full_name)} with {short(unit.full_name)}: the new stage"
            if former.full_name == unit.full_name:
                change = f"change `formerly` of {short(unit.full_name)}: the stage"
            raise Refused(
                f"cannot {change} would write all records again",
                hint=REWIRE if any(old_route[0] == route[0] for old_route in before) else renamed,
                code="renamed_stage",
            )


def _processing(unit: UnitSpec) -> object:
    stage = unit.stage
    return stage and (stage.sql, stage.program, stage.plugin, stage.options, stage.fields, stage.window_s, unit.env)


def _by_destination(routes: Ways) -> Ways:
    """The routes from topics that append to files or tables, regardless of how they write. Upserts repeat no row."""
    found: Ways = {}
    for (name, app, source, target), unit in routes.items():
        place, _, query = _without_options(target, _WRITING_OPTIONS).partition("?")
        if _topic_address(source) and _is_store(target) and "upsert=" not in query:
            found[name, app, source, f"{_normalized(place, unit.directory)}?{'&'.join(sorted(query.split('&')))}"] = (
                unit
            )
    return found


def _is_store(address: str) -> bool:
    """Whether a target holds files or tables. A service may."""
    return address.startswith("service:") or connector_by_prefix(_STORES, address) is not None


def _normalized(place: str, directory: str) -> str:
    """One spelling for a path or server."""
    if (store := connector_by_prefix(_STORES, place)) is None:
        return place.rstrip("/")
    location = place.partition(":")[2]
    if store.scheme.is_local:
        return f"{store.scheme.name}:{posixpath.normpath(location).removeprefix(f'{directory}/')}"
    return f"{store.scheme.name}:{store.scheme.plain_server(location).rstrip('/')}"


def _check_respelled(before: Ways, now: Ways) -> None:
    """Within one cluster a position has no claim, so a new address of the target topic would lose it."""
    removed = before.keys() - now.keys()
    for route in now.keys() - before.keys():
        unit, target = now[route], _topic_address(route[3])
        if target is None or unit.stage is None or unit.stage.start != "oldest":
            continue
        for old in (old for old in removed if old[0] == route[0]):
            previous = _topic_address(old[3])
            is_respelled = previous is not None and previous.name == target.name and previous.label != target.label
            if is_respelled and _may_be_one_cluster(*old[2:]) and _may_be_one_cluster(*route[2:]):
                raise Refused(
                    f"cannot change the target of {short(unit.full_name)} to {target.shown}: if this is the same "
                    "topic, it would receive all records again",
                    hint="keep the address, set `start: newest`, or remove the stage first to deliver everything again",
                    code="renamed_stage",
                )


def _may_be_one_cluster(source: str, target: str) -> bool:
    first, second = _topic_address(source), _topic_address(target)
    if first is None or second is None:
        return False
    return (first.place or SHARED) == (second.place or SHARED)


def _topic_address(text: str) -> Address | None:
    try:
        address = parse_address(text)
    except ValueError:  # a variable stands for several parts
        return None
    return address if address.in_kafka else None


def _check_shortcuts(before: Ways, now: Ways) -> None:
    """Reject a stage that would rewrite records which a chain of stages has already delivered to its target."""
    old_targets, new_targets = ({(name, target) for name, _, _, target in routes} for routes in (before, now))
    for (name, app, source, target), unit in now.items():
        if (name, target) in old_targets or unit.stage is None or unit.stage.start != "oldest":
            continue
        reached = [source]
        for topic in reached:  # the list grows during iteration
            reached += {route[3] for route in before if route[1:3] == (app, topic)} - {*reached}
        for (last, _, through, end), former in before.items():
            if end == target and through in reached[1:] and (last, end) not in new_targets:
                raise Refused(
                    f"cannot point {short(unit.full_name)} at the target of {short(former.full_name)}: it would write "
                    "all records again",
                    hint=REWIRE,
                    code="renamed_stage",
                )


def _routes(units: Mapping[str, UnitSpec]) -> Ways:
    """Index the stages by position name, app, source and target.

    Credentials are omitted: they do not identify the data, and those of a binding change with the stage's name.
    """
    return {
        (
            unit.stage.position_name(unit.app, unit.name),
            unit.app,
            _without_credentials(unit.stage.source),
            _without_options(_without_credentials(target), _MAINTENANCE_OPTIONS),
        ): unit
        for unit in units.values()
        if unit.stage is not None
        for target in map(without_topic_options, unit.stage.targets)
    }


def _without_credentials(address: str) -> str:
    return _CREDENTIALS.sub("", address, count=1)


def _without_options(address: str, names: tuple[str, ...]) -> str:
    """A variable may stand for the start of a store's address. In other addresses, a query can identify the target."""
    if not _is_store(address) and not address.startswith("${"):
        return address
    place, *options = re.split(r"[?&]", address)
    query = "&".join(option for option in options if option.partition("=")[0] not in names)
    return f"{place}?{query}" if query else place
