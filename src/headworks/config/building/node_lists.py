"""Reads the lists of a stage that differ between nodes, by the option `node_column` or a variable in their path.

Called by `device_lists.py`. Read next: `connector_api/lists/node_lists.py`.
"""

import glob
import os
import re
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple
from urllib.parse import quote

from headworks.config.building.declared import Declared
from headworks.config.building.list_files import Rows, read_rows
from headworks.config.node_values import is_node_variable, references
from headworks.config.reading.variables import VariableError
from headworks.connector_api.declaration import file_path, split_options
from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.findings import Findings
from headworks.connector_api.lists.formats import ListFormat
from headworks.connector_api.lists.node_lists import ASSIGNED, VARIABLE_COLUMNS, with_values
from headworks.connector_api.lists.titles import OTHER, normal_title
from headworks.errors import Refused
from headworks.model.cluster.edge_access import NODE_VARIABLE
from headworks.model.limits import NODE_NAME
from headworks.model.stage.specs import BY_NODE

OPTION = "node_column"
FILES_MAX = 1000
_NODE_HINT = "use the names from `hw node ls`: lower-case letters, digits and `-`"
Validate = Callable[[Rows, Findings], Rows]


class AssignedRows(NamedTuple):
    """The rows of all nodes. `selector` is the variable whose value selects some; empty if every node has all.

    A list that differs between nodes has no `history`, because its labels are read from the records.
    """

    rows: list[Row]
    selector: str = ""
    history: Sequence[Row] = ()


def read_assigned(
    declared: Declared, key: str, text: str, list_format: ListFormat, validate: Validate
) -> AssignedRows | None:
    """Like `read_rows`. `validate` gets the rows of one node at a time."""
    address, options = split_options(text, {OPTION})
    variables = {match[0] for match in NODE_VARIABLE.finditer(address.partition("?")[0])}
    if len(variables) + len(options) > 1:
        raise Refused(f"a list can have either `{OPTION}` or one variable in its path")
    if variables:
        return _read_files(declared, key, text, list_format, validate, selector=variables.pop())
    if options:
        return _read_table(declared, key, address, list_format, validate, column=normal_title(options[OPTION]))
    listed = read_rows(declared, (key,), text, list_format, validate)
    return None if listed is None else AssignedRows(list(listed.rows.values()), history=listed.history)


def _read_table(
    declared: Declared, key: str, text: str, list_format: ListFormat, validate: Validate, *, column: str
) -> AssignedRows | None:
    if not list_format.keeps_other_columns:
        raise Refused(
            f"this list cannot have `{OPTION}`", hint=f"use a file per model: `csv:{key}/${{label:model}}.csv`"
        )
    if column in list_format.columns:
        raise Refused(f"`{column}` is a setting of this list, so it cannot name the nodes", hint="rename the column")

    def validate_by_node(rows: Rows, findings: Findings) -> Rows:
        if any(column not in row for row in rows.values()):  # an error in any further column omits them all
            if not findings.has_errors:
                findings.refuse(f"it has no column `{column}`", f"set `{OPTION}` to the title of the nodes' column")
            return {}
        groups: dict[str, Rows] = {}
        for line, row in rows.items():
            if NODE_NAME.fullmatch(node := row[column] or ""):
                groups.setdefault(node, {})[line] = row
            else:
                findings.refuse(f"`{column}` is not a node name" if node else f"`{column}` is empty", _NODE_HINT, line)
        assigned = Rows()
        for node, own in groups.items():
            assigned |= _assign(own, findings, validate, BY_NODE, node)
        return assigned

    text += f"{'&' if '?' in text else '?'}map={quote(column)}:{OTHER}"
    listed = read_rows(declared, (key,), text, list_format, validate_by_node, string_column=column)
    declared.context.report.node_list_files.add(declared.path(_location(text), key))
    return None if listed is None else AssignedRows(list(listed.rows.values()), BY_NODE)


def _read_files(
    declared: Declared, key: str, text: str, list_format: ListFormat, validate: Validate, *, selector: str
) -> AssignedRows | None:
    assigned, is_valid = list[Row](), True
    for value, path in _matching_files(declared.folder(key), _location(text), selector):
        if selector == BY_NODE and not NODE_NAME.fullmatch(value):
            raise Refused(f"the file {os.path.basename(path)} is not named after a node", hint=_NODE_HINT)

        def validate_file(rows: Rows, findings: Findings, value: str = value) -> Rows:
            return _assign(rows, findings, validate, selector, value)

        listed = read_rows(declared, (key,), text.replace(selector, quote(value)), list_format, validate_file)
        declared.context.report.node_list_files.add(path)
        assigned += listed.rows.values() if listed else ()
        is_valid = is_valid and listed is not None
    return AssignedRows(assigned, selector) if is_valid else None


def _location(text: str) -> str:
    return file_path(text.partition("?")[0].partition(":")[2])


def _matching_files(directory: str, location: str, selector: str) -> Iterator[tuple[str, str]]:
    """Yield the value of the variable for each file, and the file's path."""
    parts = os.path.normpath(os.path.join(directory, location)).split(selector)
    pattern = re.escape(parts[0]) + "(.+)" + r"\1".join(map(re.escape, parts[1:]))
    paths = sorted(glob.glob("*".join(map(glob.escape, parts))))
    if not paths:
        raise Refused(f"cannot use {location}: no file matches it", hint="add a file for at least one node")
    if len(paths) > FILES_MAX:
        raise Refused(f"cannot use {location}: more than {FILES_MAX:,} files match it", hint=f"use `{OPTION}`")
    return ((match[1], path) for path in paths if (match := re.fullmatch(pattern, path)))


def _assign(rows: Rows, findings: Findings, validate: Validate, selector: str, value: str) -> Rows:
    if selector == BY_NODE:
        rows = {line: with_values(row, lambda _, cell: cell.replace(BY_NODE, value)) for line, row in rows.items()}
    return {line: row | {ASSIGNED: value} for line, row in validate(rows, findings).items()}


def check_variables(row: Row, findings: Findings, line: int, *, columns: tuple[str, ...] = VARIABLE_COLUMNS) -> None:
    """Only these columns are expanded, and only with the variables of a node."""
    for name, cell in row.items():
        if not isinstance(cell, str) or "${" not in cell:
            continue
        if name not in columns:
            if NODE_VARIABLE.search(cell):
                hint = "write the value itself; a rule can use `${label:NAME}` in `when`"
                findings.warn(f"variables are not expanded in the column `{name}`", hint, line)
            continue
        try:
            if not all(map(is_node_variable, references(cell))):
                findings.refuse(f"`{name}` has an unsupported variable", "use `${node}` or `${label:NAME}`", line)
        except VariableError as error:
            findings.refuse(f"invalid `{name}`: {error.message}", error.hint, line)
