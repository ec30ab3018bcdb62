"""Marks the changes after which a topic's history no longer has the files that were archived so far."""

import re
from collections.abc import Iterable
from pathlib import PurePath

from msgspec.structs import replace

from headworks.connector_api.registry import LOCAL_ARCHIVE_KINDS
from headworks.connector_api.topic_archives import topic_archives
from headworks.model.changes import SettingChange
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import Address, is_topic
from headworks.names import short

_DETACHED = re.compile(r"the history of (\S+) loses")
_DECISIVE_KEYS = {"from", "to", "sql", "fields", "format", "command", "plugin", "directory", "formerly", "node"}


def with_history_risks(changes: Iterable[SettingChange], old: PlatformSpec, new: PlatformSpec) -> list[SettingChange]:
    """Mark one change for each such topic: of its archive stage, or else of the stage that takes precedence."""
    marked, successors = list(changes), topic_archives(new.units.values())
    for topic, (unit, target) in topic_archives(old.units.values()).items():
        successor = successors.get(topic)
        if not is_topic(topic) or (successor and _files_of(*successor) == _files_of(unit, target)):
            continue
        subjects = [unit.full_name, *([successor[0].full_name] if successor else [])]
        causes = [index for subject in subjects for index, change in enumerate(marked) if change.subject == subject]
        causes.sort(key=lambda index: _DECISIVE_KEYS.isdisjoint(marked[index].key.split(".")))
        warning = f"the history of {topic} loses the rows that {short(unit.full_name)} has archived; its files stay"
        for index in causes[:1]:
            change = marked[index]
            marked[index] = replace(change, risk="data", warning="; ".join(filter(None, [change.warning, warning])))
    return marked


def detached_topic(setting: SettingChange) -> str:
    """The topic whose history a setting of a plan detaches, if there is any."""
    match = _DETACHED.search(setting.warning)
    return match[1] if match else ""


def _files_of(unit: UnitSpec, target: Address) -> tuple[object, ...]:
    assert unit.stage is not None
    prefix = unit.stage.position_name(unit.app, unit.name)
    if target.kind not in LOCAL_ARCHIVE_KINDS:
        return prefix, target.shown.rstrip("/"), target.options.get("endpoint")
    base = "" if target.place.startswith("${") else unit.directory
    return prefix, PurePath(base, target.place), unit.node
