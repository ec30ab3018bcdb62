"""Validates a node tree against a model, and converts pydantic's errors to diagnostics with a location and a hint.

`validate_section` reports each error, removes the invalid key and validates the rest, so that later checks still run
and one report contains every error.

Read next: `config/building/build.py`, which consumes the models.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct
from pydantic import ValidationError

from headworks.config.reading.diagnostics import Location, Report
from headworks.config.reading.suggestions import did_you_mean
from headworks.config.reading.syntax_errors import comment_for_value, quote_yaml
from headworks.config.reading.variables import Scope, VariableError
from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode, core_value, plain
from headworks.config.schema.field_lookup import (
    choices,
    fields_of,
    is_later,
    other_kind,
    right_file,
    section_of,
    type_below,
)
from headworks.config.schema.other_tools import as_map, translate_choice, translation_hint
from headworks.config.schema.section import Section
from headworks.config.schema.upgrade import Upgrade
from headworks.config.schema.yaml_snippets import as_text

_EXPECTED_TYPES = {
    "string_type": "a string", "int_type": "an integer", "bool_type": "`true` or `false`", "float_type": "a number",
    "list_type": "a list such as `[a, b]`", "dict_type": "a map of `key: value` pairs",
    "model_type": "a map of `key: value` pairs",
    "model_attributes_type": "a map of `key: value` pairs", "tuple_type": "a list",
}  # fmt: skip


_PASSWORD = re.compile(r"\$\{env:(\w*(?:PASSW|SECRET|TOKEN|API_?KEY|CREDENTIAL)\w*)", re.ASCII | re.IGNORECASE)
_SECTION_NAMES = {
    "Platform": "this file",
    "Application": "an app file",
    "Class": "a class",
    "Service": "a service",
    "Task": "a task",
    "Stage": "a stage",
    "Trigger": "a trigger",
}


def find_node(node: Node, path: Sequence[str | int]) -> tuple[Node, Location, int]:
    """The deepest node that exists along a path, with the location and width of its key.

    Short forms (`trigger: manual` for `trigger: [{manual: true}]`) make a path longer than the tree; the missing steps
    are skipped.
    """
    location, width = node.location, _width(node)
    for key in path:
        if isinstance(node, MappingNode) and str(key) in node.entries and not isinstance(key, int):
            location, width = node.keys[key], len(key)
            node = node.entries[key]
        elif isinstance(node, SequenceNode):
            # Match by index or by text: `depends_on: [db]` is short for `depends_on: {db: ready}`.
            matches = [
                item
                for index, item in enumerate(node.items)
                if index == key or (isinstance(item, ScalarNode) and item.text == key)
            ]
            if matches:
                node = matches[0]
                location, width = node.location, _width(node)
    return node, location, width


def _width(node: Node) -> int:
    return len(node.text) + 2 * node.quoted if isinstance(node, ScalarNode) and "\n" not in node.text else 1


class ValidationContext(Struct, frozen=True):
    """The variables that are visible to a value, their nodes, and the report that collects errors."""

    scope: Scope
    vars: Mapping[str, Node]
    report: Report


def validate_section[Model: Section](
    model: type[Model], node: MappingNode, context: ValidationContext
) -> tuple[Model, set[str]]:
    """Return the model built from the valid keys, and the top-level keys that had errors, which go to the report."""
    data = plain(node)
    dropped: set[str] = set()
    while True:
        try:
            section = model.model_validate(data, context=context.scope)
        except ValidationError as error:
            for detail in error.errors(include_url=False):
                _report_error(model, node, detail, context)
                dropped.add(str(detail["loc"][0]))
                _remove_entry(data, detail["loc"])
        else:
            return section, dropped


def _remove_entry(data: dict[str, Any], loc: Sequence[str | int]) -> None:
    """Remove the innermost map entry on a path, so that its siblings are still validated."""
    parent, last = data, str(loc[0])
    current: Any = data
    for key in loc:
        if isinstance(current, dict) and key in current:
            parent, last = current, str(key)
            current = current[key]
        elif isinstance(current, list) and isinstance(key, int) and key < len(current):
            current = current[key]
    parent.pop(last, None)


def _report_error(model: type[Section], root: MappingNode, error: Any, context: ValidationContext) -> None:
    report = context.report
    loc = tuple(part for part in error["loc"] if part != "[key]")
    node, key_location, key_width = find_node(root, loc)
    parent = find_node(root, loc[:-1])[0]
    if error["type"] == "missing" and isinstance(parent, MappingNode) and str(loc[-1]) in parent.entries:
        return  # it was invalid and has been removed
    cause = error.get("ctx", {}).get("error")
    if isinstance(cause, VariableError):
        report_variable(cause, node, context)
        return
    annotation: Any = model
    for key in loc[:-1]:
        annotation = type_below(annotation, key)
    if error["type"] == "extra_forbidden":
        section = section_of(annotation)
        assert section is not None
        parent_key = next((str(part) for part in reversed(loc[:-1]) if isinstance(part, str)), "")
        if isinstance(node, ScalarNode) and node.text == loc[-1] and (suggestion := as_map(parent_key, node)):
            report.add(node.location, f"`{node.text}` needs a key", f"write `{suggestion}`", width=_width(node))
            return
        message, hint = _unknown_key(section, loc, node)
        report.add(key_location, message, hint, width=key_width)
        return
    message, hint = _wrong_value(error, node, type_below(annotation, loc[-1]) if loc else model)
    if isinstance(node, ScalarNode) and not node.text and not node.quoted:
        rows = report.lines.get(node.location.file, [])
        if text := comment_for_value(rows, node.location.line - 1, node.location.col - 1):
            message, hint = f"missing value because `{text}` is a comment", f"write {quote_yaml(text)}"
    report.add(node.location, message, hint, width=_width(node))


def _unknown_key(section: type[Section], loc: Sequence[str | int], node: Node) -> tuple[str, str]:
    key, parents = str(loc[-1]), [name for name in loc[:-1] if isinstance(name, str)]
    where = _SECTION_NAMES.get(section.__name__) or f"`{parents[-1]}`"
    suggestion = did_you_mean(key, fields_of(section))
    if is_later(section, key):
        return f"`{key}` is not available in this version", suggestion.splitlines()[-1]
    if hint := right_file(section, key):
        return f"`{key}` is not allowed in this file", hint
    if "upgrade" in fields_of(section) and key in fields_of(Upgrade):
        suggestion = f"did you mean `upgrade.{key}`? Write `upgrade: {{{key}: …}}`"
    hint = translation_hint(section.__name__, fields_of(section), key, node) or suggestion
    if other := other_kind(section, key):
        return f"`{key}` is valid only for {other}", hint
    return f"unknown key `{key}` in {where}", hint


def _wrong_value(error: Any, node: Node, annotation: Any) -> tuple[str, str]:
    kind, details = error["type"], error.get("ctx", {})
    text = node.text if isinstance(node, ScalarNode) else ""
    if kind == "value_error":
        message, colon, hint = str(details["error"]).partition(": ")
        return (message, hint) if colon else (message, "")
    if kind == "literal_error":
        words = choices(annotation)
        if isinstance(node, ScalarNode) and node.quoted and text in words:
            return f"expected a number, got the string `{text}`", "remove the quotes"
        if error["loc"] == ("version",) and text == "1":
            changes = "write `//` for each `/` that must truncate, and see the upgrade steps of 0.7.0 in the changelog"
            return "`version: 1` is no longer supported", f"remove this line; {changes}"
        if error["loc"] == ("version",) and text.isdecimal():
            return f"unknown file version `{text}`", "remove this line; a file needs no `version`"
        suggestion = translate_choice(node, words)
        if not isinstance(node, ScalarNode):
            likely = f"write `{as_text(str(error['loc'][-1]))}: {suggestion}`\n" if suggestion else ""
            return f"expected a single value, got {_actual_value(node, error)}", likely + did_you_mean("", words)
        likely = f"did you mean `{suggestion}`?\n" if suggestion else ""
        return f"invalid value `{text}`", likely + did_you_mean("" if suggestion else text, words)
    if kind == "string_type" and isinstance(node, MappingNode) and len(node.entries) == 1:
        (key, value), *_ = node.entries.items()
        if isinstance(value, ScalarNode):
            return (
                "expected a string, got a map",
                f"quote strings that contain `: `, as in {quote_yaml(f'{key}: {value.text}')}",
            )
    if kind in ("dict_type", "model_type", "model_attributes_type") and (
        suggestion := as_map(str(error["loc"][-1]), node)
    ):
        return f"expected {_EXPECTED_TYPES[kind]}, got {_actual_value(node, error)}", f"write `{suggestion}`"
    if kind in _EXPECTED_TYPES:
        typed = core_value(text) if isinstance(node, ScalarNode) and node.quoted else text
        if isinstance(typed, (bool, int, float)) and kind in ("bool_type", "int_type", "float_type"):
            return f"expected {_EXPECTED_TYPES[kind]}, got the string `{text}`", "remove the quotes"
        return f"expected {_EXPECTED_TYPES[kind]}, got {_actual_value(node, error)}", ""
    if kind in ("greater_than_equal", "less_than_equal"):
        bound = f"at least {details['ge']}" if "ge" in details else f"at most {details['le']}"
        return f"`{text}` is out of range", f"allowed: {bound}"
    if kind == "missing":
        return f"missing required key `{error['loc'][-1]}`", ""
    return str(error["msg"]).lower(), ""


def _actual_value(node: Node, error: Any) -> str:
    if not isinstance(node, ScalarNode):
        return "a list" if isinstance(node, SequenceNode) else "a map"
    if "${" in node.text:
        return f"`{error['input']}` (from `{node.text}`)"
    return f"`{node.text}`" if node.text else "nothing"


def warn_of_passwords(node: Node, report: Report) -> None:
    """Warn about passwords in `${env:X}`, whose value becomes part of the stored configuration."""
    if not isinstance(node, ScalarNode) or "${env:" not in node.text:
        return
    for name in _PASSWORD.findall(node.text):
        message = f"the value of `{name}` becomes part of the stored configuration"
        report.warn(
            node.location,
            message,
            "store passwords in secret files and reference them as `${secret:name}`",
            width=_width(node),
        )


def report_variable(error: VariableError, node: Node, context: ValidationContext) -> None:
    """Report an invalid `${…}` at its location, either in the value itself or in a variable that it uses."""
    if error.owner is not None:
        owner = context.vars.get(error.owner)
        node = owner if isinstance(owner, ScalarNode) else node
    location, width = node.location, _width(node)
    if isinstance(node, ScalarNode) and "\n" not in node.text and node.text.startswith("${", error.at):
        location = Location(location.file, location.line, location.col + error.at + node.quoted)
        end = node.text.find("}", error.at)
        width = (end if end >= 0 else len(node.text)) - error.at + 1
    context.report.add(location, error.message, error.hint, width=width)
