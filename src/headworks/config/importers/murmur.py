"""Imports a murmur model in JSON or HOCON.

Classes become classes, and processes become services. Magic variables become `vars`, with `_` for `-` and `.` in their
names. Murmur's five built-in variables have the same names in Headworks.

Read next: `source.py`.
"""

import re
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from headworks.config.importers import hocon
from headworks.config.importers.draft import Draft, ForeignFile, Format
from headworks.config.importers.keys import Key
from headworks.config.importers.merging import plain_name
from headworks.config.importers.source import SourceMapping
from headworks.config.reading.diagnostics import Location
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode

_SMOKE_FORM = "jmx::MBEAN#OPERATION"
FIRST_JMX_PORT = 9010  # a model has no ports, so each process gets its own
ASSUMED_MBEAN = "murmur:type=SmokeTest"  # for a test that names only its operation
KEYS = (
    Key("magic-variables", "vars", "`-` and `.` in names become `_`, so `${run-date}` becomes `${run_date}`"),
    Key("classes", "classes"),
    Key("classes.script", "classes.*.command"),
    Key("classes.timeZone", "classes.*.zone"),
    Key("classes.log", "classes.*.logs.file", "with `--app`, `${app-dir}` becomes `${data_dir}` here"),
    Key("classes.days", "classes.*.calendar.days"),
    Key("classes.start-times", "classes.*.calendar.start"),
    Key("classes.stop-times", "classes.*.calendar.stop"),
    Key("classes.restart-times", "classes.*.calendar.restart"),
    Key("classes.upgrade-sequence", "classes.*.upgrade.sequence"),
    Key("classes.smoke-test", "classes.*.upgrade.smoke", f"in the form `{_SMOKE_FORM}`"),
    Key("classes.restart-on-upgrade", "classes.*.upgrade.restart"),
    Key("processes.name", "services.*"),
    Key("processes.type", "services.*.class"),
    Key("processes.upgrade-sequence", "services.*.upgrade.sequence"),
    Key("processes.restart-on-upgrade", "services.*.upgrade.restart"),
)
SUFFIXES = (".json", ".conf", ".hocon")
TOP = ("processes", "classes", "magic-variables")
BUILT_IN = ("root_dir", "app_dir", "run_date", "version", "version_dir")
_BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}  # as in HOCON
_REFERENCE = re.compile(r"\$\{([^}]+)\}|\$(root-dir|app-dir|run-date|version-dir|version)\b")


def read(files: Sequence[ForeignFile], draft: Draft) -> None:
    """Add a service for each process."""
    for file in files:
        if table := hocon.read(file.text, file.path, draft.report):
            _read_file(SourceMapping(draft, table), draft, file)
    _assign_jmx_ports(draft)


def _read_file(top: SourceMapping, draft: Draft, file: ForeignFile) -> None:
    if not any(top.node(key) for key in TOP):
        hint = "a model must have `processes`, `classes` or `magic-variables`"
        draft.report.add(Location(file.path, 1), "the file is not a murmur model", hint)
    variables_node = top.node("magic-variables")
    if variables_node is not None and not isinstance(variables_node, MappingNode):
        draft.report.add(variables_node.location, "`magic-variables` must be a map", "example: { site : north }")
    variables = {_name(key): node for key, node in _mapping(variables_node).entries.items()}
    known = {*variables, *BUILT_IN}
    classes = {name: _unit(item, known) for name, item in _classes(top)}
    for process in (SourceMapping(draft, item, "processes") for item in top.maps("processes")):
        name = process.text("name", needed=True)
        draft.service(name, _service(process, classes, known), process.location("name"))
    top.report_unread()
    for name, node in variables.items():
        if isinstance(node, ScalarNode):
            draft.vars[name] = _text(draft, node, known)
        else:
            draft.report.add(node.location, f"the variable `{name}` must be a string", "write one value")
    draft.classes |= classes
    draft.platform = Path(file.path).stem


def _classes(top: SourceMapping) -> Iterator[tuple[str, SourceMapping]]:
    """Yield (name, class) from a map, or from a list of maps that are named by `name` or by their only key."""
    node = top.node("classes")
    for item in node.items if isinstance(node, SequenceNode) else [node]:
        if isinstance(item, MappingNode) and isinstance(item.get("name"), ScalarNode):
            entry = SourceMapping(top.draft, item, "classes")
            yield entry.text("name"), entry
            continue
        if item is not None and not isinstance(item, MappingNode):
            top.draft.report.add(item.location, "`classes` must be a map", "example: { ems : { script : run.sh } }")
        for name, body in _mapping(item).entries.items():
            if isinstance(body, MappingNode):
                yield name, SourceMapping(top.draft, body, "classes")
            else:
                top.draft.report.add(
                    body.location, f"the class `{name}` is not a map", "enclose its keys in `{` and `}`"
                )


def _service(process: SourceMapping, classes: dict[str, Any], known: set[str]) -> dict[str, Any]:
    class_name = process.text("type")
    unit: dict[str, Any] = {}
    if class_name:
        similar = (name for name in classes if plain_name(name) and plain_name(name) == plain_name(class_name))
        unit["class"] = class_name if class_name in classes else next(similar, class_name)  # `ems a` matches `ems.a`
        if unit["class"] not in classes:
            hint = did_you_mean(class_name, classes, "classes")
            process.draft.report.add(process.location("type"), f"unknown class `{class_name}`", hint)
    unit |= _unit(process, known)
    if "command" not in unit | classes.get(unit.get("class", ""), {"command": "not known"} if class_name else {}):
        process.draft.report.add(
            process.location("name"), "neither the process nor its class has a `script`", "add one"
        )
    return unit


def _unit(entry: SourceMapping, known: set[str]) -> dict[str, Any]:
    """The settings of a class or a process. A process may override any setting of its class."""
    unit: dict[str, Any] = {}
    script = entry.node("script")
    if isinstance(script, ScalarNode) and script.text:
        text = _text(entry.draft, script, known)
        try:
            unit["command"] = shlex.split(text)
        except ValueError:
            entry.draft.report.add(script.location, "unterminated quote", "add the closing quote")
    if zone := entry.text("timeZone"):
        unit["zone"] = zone
    if hours := _hours(entry):
        unit["calendar"] = hours
    if entry.text("log") and isinstance(log := entry.node("log"), ScalarNode):
        unit["logs"] = {"file": _text(entry.draft, log, known)}
    if upgrade := _upgrade(entry, known):
        unit["upgrade"] = upgrade
        text = "`upgrade:` applies only to deployed apps, which `hw import --app NAME` creates"
        entry.draft.to_check(entry.mapping.location, "upgrades", text)
    entry.report_unread()
    return unit


def _upgrade(entry: SourceMapping, known: set[str]) -> dict[str, Any]:
    """The `upgrade:` settings."""
    upgrade: dict[str, Any] = {}
    if sequence := entry.text("upgrade-sequence"):
        if re.fullmatch("[0-9]{1,9}", sequence):
            upgrade["sequence"] = int(sequence)
        else:
            entry.draft.report.add(entry.location("upgrade-sequence"), "the sequence must be a number", "example: 1")
    if restart := entry.text("restart-on-upgrade").lower():
        if restart not in _BOOLEANS:
            entry.draft.report.add(entry.location("restart-on-upgrade"), "this must be `true` or `false`")
        upgrade["restart"] = _BOOLEANS.get(restart)
    tests = [_smoke_test(entry.draft, node, known) for node in entry.texts("smoke-test")]
    if smoke := [test for test in tests if test]:
        upgrade["smoke"] = smoke
    return upgrade


def _smoke_test(draft: Draft, node: ScalarNode, known: set[str]) -> dict[str, str]:
    """Empty unless the test uses JMX, the only kind that murmur documents."""
    kind, _, query = _text(draft, node, known).partition("::")
    if kind != "jmx" or not query:
        draft.left_out(node.location, "classes.smoke-test", f"`{node.text}` is not of the form `{_SMOKE_FORM}`")
        return {}
    if "#" not in query:
        text = f"`{node.text}` names no MBean; replace `{ASSUMED_MBEAN}` with the one that has `{query}`"
        draft.to_check(node.location, "classes.smoke-test", text)
        query = f"{ASSUMED_MBEAN}#{query}"
    text = "set each `address` to the process's `-Dcom.sun.management.jmxremote.port`"
    draft.to_check(node.location, "classes.smoke-test", text)
    return {"jmx": query, "address": str(FIRST_JMX_PORT)}


def _assign_jmx_ports(draft: Draft) -> None:
    """Processes on one machine cannot share a port, so all but the first get their own copy of the tests."""
    port = FIRST_JMX_PORT
    for unit in draft.units:
        inherited = draft.classes.get(unit.settings.get("class", ""), {}).get("upgrade", {})
        upgrade = unit.settings.get("upgrade", {})
        if tests := (inherited | upgrade).get("smoke"):
            if port != FIRST_JMX_PORT:
                unit.settings["upgrade"] = upgrade | {"smoke": [test | {"address": str(port)} for test in tests]}
            port += 1


def _hours(entry: SourceMapping) -> dict[str, Any]:
    """The `calendar:` settings. Times and days are validated later, with the whole output."""
    hours: dict[str, Any] = {"days": entry.text("days")}
    for name in ("start", "stop", "restart"):
        times = entry.texts(f"{name}-times")
        for time in (node for node in times if "\n" in node.text):
            hint = 'write a time such as "06:30", or [] for none'
            entry.draft.report.add(time.location, "this triple-quoted string extends to the next triple quote", hint)
        hours[name] = [time.text for time in times]
    return {name: value for name, value in hours.items() if value}


def _text(draft: Draft, node: ScalarNode, known: set[str]) -> str:
    """Convert variable references to Headworks syntax, reporting undefined ones."""

    def renamed(match: re.Match[str]) -> str:
        name = _name(match[1] or match[2])
        if name not in known:
            hint = did_you_mean(name, known, "variables")
            draft.report.add(node.location, f"undefined variable `{match[1]}`", hint, width=len(node.text) + 2)
        return f"${{{name}}}"

    return _REFERENCE.sub(renamed, node.text)


def _name(key: str) -> str:
    """Normalize a variable name to letters, digits and `_`."""
    return re.sub(r"[^A-Za-z0-9]+", "_", key).strip("_")


def _mapping(node: Node | None) -> MappingNode:
    return node if isinstance(node, MappingNode) else MappingNode(Location("", 0))


def _matches_format(file: ForeignFile) -> bool:
    begins = rf'^\s*[{{"]*(?:{"|".join(TOP)})"?\s*[:={{]'
    return file.name.lower().endswith(SUFFIXES) and bool(re.search(begins, file.text, re.MULTILINE))


FORMAT = Format(
    name="murmur",
    files="a model in JSON or HOCON, with `processes` and `classes`",
    named=("murmur.conf", "murmur.json", "*.hocon"),
    looks=_matches_format,
    read=read,
    keys=KEYS,
)
