"""The `tags` of an S7 source, which may be a tag table as TIA Portal exports it. Pure."""

from __future__ import annotations

from dataclasses import replace

from headworks.connector_api.lists.formats import ListTable
from headworks.connector_api.polling import lists
from headworks.connectors.s7.variables import UnsupportedVariableError, parse_point


def _skip_unsupported(table: ListTable) -> None:
    """An export has all tags of a program, including timers and structures. Other errors are reported later."""
    if table.is_native:
        return
    for line, row in list(table.rows.items()):
        try:
            parse_point(f"{row['address']} {row.get('type') or ''}")
        except UnsupportedVariableError as error:
            cause = str(error).partition("; ")[0]
            table.findings.warn(f"tags are skipped because {cause}", "to confirm, list them in `skip`", line)
            del table.rows[line]
        except ValueError:
            continue


TAGS = replace(
    lists.TAGS,
    titles={"address": "logical_address logische_adresse operand"},
    unused_titles=r"description|path|pfad|(comment|kommentar|hmi_|typeobject|version_id).*",
    usual_sheet="PLC Tags",
    normalize=_skip_unsupported,
)
