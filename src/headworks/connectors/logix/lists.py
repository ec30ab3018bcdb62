"""The `tags` of a Logix source, which may be an export of Studio 5000 or Kepware. Pure. Read next: `studio.py`."""

import re
from dataclasses import replace

from headworks.connector_api.lists.exports import Export, ExportRows
from headworks.connector_api.lists.file_formats import L5X
from headworks.connector_api.lists.formats import SELECTORS, ListTable
from headworks.connector_api.polling import lists
from headworks.connectors.logix.studio import STUDIO
from headworks.model.stage.specs import Address
lazy from headworks.connectors.logix.l5x import read_l5x
lazy from headworks.tabular.layout import Sheet

_CONTROLLER_SCOPE = r"(controller|global)([ _-]?(scoped?|tags?))?"
_UNSIGNED = ("BYTE", "WORD", "DWORD", "QWORD")


def _normalize(table: ListTable) -> None:
    """A scope may also be the controller's own name, so the user must confirm that it is a program."""
    lists.normalize(table, lists.KEPWARE_TYPES)
    names_programs = _names_programs(table)
    for line, row in table.rows.items():
        scope = re.sub("(?i)^program:", "", row.get("scope") or "")
        if not scope or re.fullmatch(_CONTROLLER_SCOPE, scope.lower()) or row["address"].lower().startswith("program:"):
            continue
        title = table.titles["scope"]
        hint = f"add `map={title}:scope` to read them in that program, or `map={title}:other` for controller tags"
        if "scope" in table.mapped:
            row["address"] = f"Program:{scope}.{row['address']}"
        elif names_programs:
            table.findings.refuse(f"the column `{title}` may name the program of these tags", hint, line)
        else:
            table.findings.warn(f"the column `{title}` is taken for a label, so these are controller tags", hint, line)


def _names_programs(table: ListTable) -> bool:
    """Whether the column is more than a label, such as the recipe `Mixing` or the emissions of `Scope 2`."""
    scopes = {cell.lower() for cell in table.cells("scope")}
    if any(re.fullmatch(f"{_CONTROLLER_SCOPE}|program:.*|main_?program", scope) for scope in scopes):
        return True
    if table.titles.get("scope") == "scope" and all(scope.isidentifier() for scope in scopes):
        return True
    tags = {(row["address"].lower(), (row.get("scope") or "").lower()) for row in table.rows.values()}
    return len({address for address, _ in tags}) < len(tags)


def _convert_kepware(rows: ExportRows) -> None:
    """Kepware's `Word` fits both INT and UINT, so the controller's own type applies. A Micro800 has a WORD itself."""
    lists.skip_unsupported_kepware(rows)
    for cells in rows.by_line.values():
        written = cells.get("datatype", "").upper()
        if written == "STRING":
            cells["address"] = re.sub(r"(?i)\.DATA/[0-9]+$", "", cells.get("address", ""))
        elif written == "CHAR":
            cells["datatype"] = "SINT"
        elif written == "DEFAULT" or (written in _UNSIGNED and rows.source.get("family") != "micro800"):
            cells["datatype"] = ""


def _read_l5x(content: bytes, _address: Address) -> tuple[Sheet, Export]:
    return read_l5x(content)


TAGS = replace(
    lists.TAGS,
    titles={**lists.TAGS.titles, "scope": "program program_name"},
    selectors=SELECTORS,
    exports=(STUDIO, lists.KEPWARE._replace(convert=_convert_kepware)),
    readers={L5X: _read_l5x},
    normalize=_normalize,
)
