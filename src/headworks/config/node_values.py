"""Puts `${node}` and `${label:NAME}` into the SQL, addresses and lists of a stage when it starts. Pure.

A label is user text, which the holder of a join token chooses. It is therefore quoted or refused wherever it could
change the structure of a query or an address. Functions raise VariableError.

Called by `run_environment.py`. Read next: `connector_api/lists/node_lists.py`.
"""

import re
from collections import Counter
from collections.abc import Callable
from urllib.parse import quote

from msgspec.structs import replace

from headworks.config.reading.variables import Reference, VariableError, expand, parse
from headworks.connector_api.lists.device_lists import Row, pack, unpack
from headworks.connector_api.lists.node_lists import grouped, with_values
from headworks.foundation.regexes import regex
from headworks.model.stage.specs import BY_NODE, StageSpec

Lookup = Callable[[Reference], str | None]
_NUMBER = regex(r"[-+]?(\d+\.?\d*|\.\d+)([eE][-+]?\d+)?", re.ASCII)
_SQL_SPAN = regex(r"""'[^']*(')?|"[^"]*(")?|`[^`]*(`)?|\[[^\]]*(\])?|--[^\n]*(\n)?|/\*(?:.*?(\*/)|.*)""", re.DOTALL)
_ADDRESS_PART = regex(r"(?!\.+\Z)[\w.-]+")
_HOST_AND_PORT = regex(r"([\w.-]+|\[[0-9A-Fa-f:.]+\])(:\d{1,5})?", re.ASCII)


def is_node_variable(ref: Reference) -> bool:
    """Whether this is `${node}` or a label, and its default has no other variables."""
    is_of_node = ref.kind == "label" or (ref.kind, ref.name) == ("var", "node")
    return is_of_node and all(map(is_node_variable, references(ref.default or "")))


def references(text: str) -> list[Reference]:
    """The outermost `${…}` of a string."""
    return [part for part in parse(text) if isinstance(part, Reference)]


def open_quote(sql: str) -> str:
    """The first character of the string, quoted name or comment in which this SQL ends; empty if there is none."""
    spans = list(_SQL_SPAN.finditer(sql))
    return spans[-1][0][0] if spans and spans[-1].lastindex is None else ""


def embed_in_sql(before: str, ref: Reference, value: str) -> str:
    """A label is text between single quotes, and otherwise a number. As text, a limit would never be exceeded."""
    if ref.kind != "label":
        return value
    opening = open_quote(before)
    if opening == "'":
        return value.replace("'", "''")
    if opening in ("-", "/"):
        return ""
    if opening:
        raise VariableError(f"label `{ref.name}` cannot be part of a quoted name", "put text in single quotes")
    if not _NUMBER.fullmatch(value):
        hint = f"correct it with `hw node label`; for text, write '${{label:{ref.name}}}' in single quotes"
        raise VariableError(f"label `{ref.name}` must be a number, but is {value[:80]!r}", hint)
    return f" {value}" if value.startswith("-") else value  # `--` would start a comment


def embed_in_address(before: str, ref: Reference, value: str) -> str:
    """A label is the value of an option, a host with an optional port, or one name."""
    if ref.kind != "label":
        return value
    if re.search(r"[?#].*=[^&]*\Z", before, re.DOTALL):
        return quote(value, safe="")
    is_host = re.search(r"://([^/]*@)?\Z", before) is not None
    if not (_HOST_AND_PORT if is_host else _ADDRESS_PART).fullmatch(value):
        expected = "a host with an optional port" if is_host else "a name of letters, digits, `.`, `-` and `_`"
        message = f"label `{ref.name}` must be {expected}, but is {value[:80]!r}"
        raise VariableError(message, "correct it with `hw node label`")
    return value


def with_rule_values(stage: StageSpec, lookup: Lookup) -> StageSpec:
    """Expand the conditions of a rule."""
    if (rule := stage.rule) is None or not rule.has_variables:
        return stage
    when, until = (expand(text, lookup, embed_in_sql) for text in (rule.when, rule.until))
    return replace(stage, rule=replace(rule, when=when, until=until, has_variables=False))


def with_own_rows(stage: StageSpec, lookup: Lookup) -> StageSpec:
    """Reduce the lists to the rows of this node, and expand their cells."""
    if (lists := stage.node_lists) is None:
        return stage
    rows = _selected("hosts", stage.devices, lists.devices_by, lookup)
    devices = [with_values(row, lambda _, text: expand(text, lookup)) for row in rows]
    for name, count in Counter(row["name"] for row in devices).items():
        if count > 1:
            raise VariableError(f"several devices are named {name[:80]!r} on this node", "give each its own name")
    tags = _selected("tags", stage.tags, lists.tags_by, lookup)
    lacks_devices = bool(stage.devices) and not devices
    lacks_values = bool(stage.tags) and not tags and not stage.fields
    lists = replace(lists, is_idle=lacks_devices or lacks_values)
    return replace(stage, devices=pack(devices), tags=pack(tags), node_lists=lists)


def _selected(key: str, packed: str, selector: str, lookup: Lookup) -> list[Row]:
    """A node without rows is normal, whereas a label without a file is probably mistyped."""
    groups, value = grouped(unpack(packed)), expand(selector, lookup)
    if selector not in ("", BY_NODE) and value not in groups:
        hint = f"add the file, or set the label to one of {', '.join(groups)[:500]}"
        raise VariableError(f"`{key}` has no file for {selector} = {value[:80]!r}", hint)
    return groups.get(value, [])
