"""Builds `data` and `file` triggers (`model/scheduling/triggers.py`).

Called by `triggers.py` for each trigger, and by `loading.py` for the checks that need all topics.
"""

import os
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from headworks.config.building.alert_rules import per_key_trigger
from headworks.config.building.calendars import Path
from headworks.config.building.declared import Declared
from headworks.config.building.topics import is_reserved
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.schema.data_triggers import InputTrigger
from headworks.config.schema.triggers import Trigger
from headworks.config.schema.units import Service
from headworks.model.limits import NAME
from headworks.model.scheduling import triggers
from headworks.model.scheduling.predicate import parse
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC
from headworks.model.scheduling.triggers import any_case
from headworks.model.specs import UnitSpec, Watch
from headworks.model.stage.specs import SHARED
from headworks.native import IS_WINDOWS
from headworks.native.paths import with_slashes

_SHELL_SYNTAX = re.compile(r"^~|\$[A-Za-z]|\{[^{}]*,[^{}]*\}")  # syntax that a shell would expand
_OTHER_SIGNS = re.compile(r"\\|, ")  # a Windows path, or several paths in one string
_WILD = re.compile(r"[*?\[]")


def build_data_trigger(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    """Build a trigger that fires on the records of a topic."""
    assert settings.data is not None
    path = (*path, "data")
    _check_unit(declared, path)
    try:
        if settings.data.where:
            parse(settings.data.where)
    except ValueError as error:
        example = 'value.temperature > 80 and headers.site == "north"'
        if settings.data.topic == EVENTS_TOPIC:
            example = 'value.kind == "RunFailed" and value.about == "main/load"'
        hint = f"use an expression such as `{example}`"
        declared.refuse((*path, "where"), str(error), hint)
        return ()
    _check_input(declared, settings.data, path)
    if settings.data.per_key:
        if settings.data.absent:
            return (per_key_trigger(declared),)
        declared.refuse((*path, "per_key"), "`per_key` requires `absent`", "add a duration, such as `absent: 5m`")
    start = settings.data.start if "start" in settings.data.model_fields_set else ""
    formerly = _former_task(declared, settings.data.formerly, (*path, "formerly"))
    return (settings.data.to_spec(triggers.Data, formerly=formerly, start=start),)


def _former_task(declared: Declared, name: str, path: Path) -> str:
    if not name:
        return ""
    full_name = name if "/" in name else f"{declared.app}/{name}"
    if not all(map(NAME.fullmatch, full_name.split("/", 1))):
        declared.refuse(path, "invalid task name", "use the task's former name, as `NAME` or `APP/NAME`")
    return full_name


def build_file_trigger(declared: Declared, settings: Trigger, zone: str, path: Path) -> Sequence[triggers.Trigger]:
    """Build a trigger that fires on files, splitting its path into a fixed directory and a pattern."""
    assert settings.file is not None
    path = (*path, "file")
    _check_unit(declared, path)
    directory, pattern = split_glob(declared, settings.file.path, (*path, "path"))
    pattern = any_case(pattern) if settings.file.ignore_case or IS_WINDOWS else pattern
    _check_input(declared, settings.file, path)
    return (settings.file.to_spec(triggers.File, folder=directory, pattern=pattern),)


def build_watch(declared: Declared) -> Watch | None:
    """Build `watch:`."""
    settings = declared.settings.watch if isinstance(declared.settings, Service) else None
    if settings is None:
        return None
    if settings.files in ([], ["true"]):
        declared.refuse(("watch",), "no files are specified", "add a pattern, such as `watch: [config/*.toml]`")
    texts = [f"{text}**/*" if text.endswith("/") else text for text in map(with_slashes, settings.files)]
    pairs = (split_glob(declared, text, ("watch", "files", index)) for index, text in enumerate(texts))
    return settings.to_spec(Watch, files=tuple(pairs))


def split_glob(declared: Declared, text: str, path: Path) -> tuple[str, str]:
    """Split a path into its fixed directory, with a trailing `/`, and a glob pattern."""
    if not text:
        declared.refuse(path, "no files are specified", "add a pattern, such as `inbox/*.csv`")
    if _SHELL_SYNTAX.search(text):
        message = "`~`, `$NAME` and `{a,b}` are matched literally, not expanded"
        declared.warn(path, message, "use an absolute path, `${env:HOME}`, or separate patterns")
    elif _OTHER_SIGNS.search(with_slashes(text)):
        message = "`\\` and `, ` are matched literally as part of the file name"
        declared.warn(path, message, "separate directories with `/`, and list each pattern separately")
    parts = with_slashes(os.path.join(declared.folder(*path), text)).split("/")
    fixed = next((index for index, part in enumerate(parts) if _WILD.search(part)), len(parts) - 1)
    directory, pattern = os.path.normpath("/".join(parts[:fixed]) or "/"), "/".join(parts[fixed:]) or "*"
    if ".." in pattern.split("/"):
        declared.refuse(path, "`..` cannot follow a wildcard", "put the directory first: `../inbox/*.csv`")
    return with_slashes(directory).rstrip("/") + "/", pattern


def _check_unit(declared: Declared, path: Path) -> None:
    if declared.kind == "service":
        hint = "declare a task instead; a service runs continuously and reads its own input"
        declared.refuse(path, f"a service cannot be started by `{path[-1]}`", hint, key=True)


def _check_input(declared: Declared, settings: InputTrigger, path: Path) -> None:
    """Refuse keys that have no effect together."""
    explicit_keys = settings.model_fields_set
    if settings.absent is not None:
        for key in sorted(explicit_keys & {"mode", "count", "within", "formerly", "start"}):
            declared.refuse(
                (*path, key),
                f"`{key}` cannot be combined with `absent`",
                "remove it; with `absent`, arriving input starts no run",
                key=True,
            )
        if not settings.absent:
            declared.refuse((*path, "absent"), "`absent` must be greater than 0", "use a duration such as `5m`")
    elif settings.mode == "batch" and settings.count == 1:
        hint = "write `count: 100, within: 10s` for batches of up to 100"
        declared.refuse((*path, "mode"), "`mode: batch` requires a `count` greater than 1", hint)
    elif settings.mode != "batch" and settings.within is not None and settings.count == 1:
        declared.refuse((*path, "within"), "`within` requires a `count` greater than 1", "add a `count`", key=True)


def check_topics(units: Iterable[tuple[Declared, UnitSpec]], topics: Mapping[str, Any]) -> None:
    """Report triggers for undeclared topics, and units that cannot work without the broker."""
    for declared, spec in units:
        if not spec.uses_topics and (spec.stage or any(isinstance(item, triggers.Data) for item in spec.triggers)):
            declared.refuse(("uses_topics",), "stages and data triggers need topics", "set `uses_topics: true`")
        for index, trigger in enumerate(spec.triggers):
            if not isinstance(trigger, triggers.Data):
                continue
            path = ("trigger", index, "data", "topic")
            if trigger.topic == EVENTS_TOPIC:
                if not trigger.where:
                    hint = (
                        'add a filter, such as `where: value.kind in ["RunFailed", "GaveUp"]`; see `hw '
                        "events` for event kinds"
                    )
                    declared.refuse(path, "every platform event would trigger this task", hint)
            elif is_reserved(trigger.topic):
                hint = "use another topic; the task's own runs would trigger it again"
                declared.refuse(path, f"the built-in topic `{trigger.topic}` cannot trigger a task", hint)
            elif trigger.topic.lower().startswith(f"{SHARED}:"):
                hint = (
                    "use the plain topic name; on a node that has its own topics, copy the topic with a "
                    f'stage:\n`{{from: "{SHARED}:commands", to: inbox}}`'
                )
                declared.refuse(path, f"triggers do not support the `{SHARED}:` prefix", hint)
            elif trigger.topic not in topics:
                example = f"declare it: `topics: {{{trigger.topic}: {{}}}}`"
                hint = did_you_mean(trigger.topic, topics, "topics") or example
                declared.refuse(path, f"unknown topic `{trigger.topic}`", hint)
