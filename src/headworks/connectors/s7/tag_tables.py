"""The `tags` of an S7 source, which may be a tag table as TIA Portal exports it. Pure. Read next: `exports.py`."""

import re
from dataclasses import replace

from headworks.connector_api.lists.exports import CONFIRM_HINT
from headworks.connector_api.lists.file_formats import WINCC_FLEXIBLE
from headworks.connector_api.lists.formats import SELECTORS, ListTable
from headworks.connector_api.polling import lists
from headworks.connectors.s7.exports import EXPORTS, read_flexible
from headworks.connectors.s7.variables import UnsupportedVariableError, parse_point

_BLOCK = r"%?(OB|FB|FC|DB|SFB|SFC|UDT|VAT) *[0-9]+"  # in a symbol table of STEP 7


def _normalize(table: ListTable) -> None:
    """An export has all tags of a program, including timers and structures. Other errors are reported later."""
    lists.normalize(table, lists.KEPWARE_TYPES)
    if "db" in table.options and "offset" not in table.other_titles:
        table.findings.refuse("`db` requires a column Offset instead of addresses", "remove the option")
    if table.is_native and not table.is_export and "columns" not in table.options:
        return
    for line, row in list(table.rows.items()):
        if cause := _unsupported(row["address"], row.get("type") or ""):
            table.findings.warn(f"tags are skipped because {cause}", CONFIRM_HINT, line)
            del table.rows[line]


def _unsupported(address: str, type_name: str) -> str:
    if re.fullmatch(_BLOCK, address):
        return "they are whole blocks"
    try:
        parse_point(f"{address} {type_name}")
    except UnsupportedVariableError as error:
        return str(error).partition("; ")[0]
    except ValueError:
        return ""
    return ""


TAGS = replace(
    lists.TAGS,
    titles={**lists.TAGS.titles, "address": "logical_address logische_adresse operand"},
    options={**lists.TAGS.options, "db": ()},
    unused_titles=r"description|path|pfad|(comment|kommentar|hmi_|typeobject|version_id).*",
    selectors=SELECTORS,
    usual_sheets=("PLC Tags", "Hmi Tags"),
    exports=EXPORTS,
    readers={WINCC_FLEXIBLE: read_flexible},
    normalize=_normalize,
)
