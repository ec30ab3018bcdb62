"""Generates the option tables of the connector reference: `python -m headworks.connectors.reference ROOT`.

A table follows a marker such as `<!-- options of source mqtt, target mqtt -->`, and lists each `Option` of those
connectors once.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

from headworks.connectors.declaration import Option
from headworks.connectors.table import SOURCES, TARGETS

PAGE = "docs/reference/connectors.md"
_TABLE = re.compile(r"(<!-- options of (.+) -->)\n(?:\n?\|.*\n)*")


def with_option_tables(page: str) -> str:
    """The page with a current table after each marker."""
    return _TABLE.sub(_table, page)


def _table(marker: re.Match[str]) -> str:
    rows = dict.fromkeys([marker[1], "", "| option | default | meaning |", "|---|---|---|"])
    for role, scheme in map(str.split, marker[2].split(",")):
        for name, option in {"source": SOURCES, "target": TARGETS}[role][scheme].options.items():
            if isinstance(option, Option):
                rows[f"| `{name}` | {option.default} | {option.meaning} |".replace("|  |", "| |")] = None
    return "\n".join(rows) + "\n"


if __name__ == "__main__":
    path = Path(sys.argv[1], PAGE)
    path.write_text(with_option_tables(path.read_text()))
