"""PostgreSQL and SQLite tables as sources.

Implemented in `stage/databases/table_source.py` and `stage/capture/capture_source.py`.
"""

from __future__ import annotations

import re

from headworks.connectors.databases import POSTGRESQL, SQLITE, TABLES
from headworks.connectors.declaration import (
    Connector,
    Problem,
    any_text,
    choice,
    interval,
)
from headworks.model.stages import Address

CAPTURE = "capture"
TABLES_MAX = 200  # of one capture; its position must fit into the note of a Kafka offset
RESERVED_PREFIXES = ("headworks_positions", "headworks_snapshot_")  # of the tables that targets keep for themselves
DEFAULT_DELAY = "5s"
_GUARANTEE = "each polled row once; deletes and intermediate updates are not captured"
_SINGLE = "only one process can read a table"


def key_columns(option: str) -> list[str]:
    """The column names in the option `key`."""
    return [name.strip() for name in option.split(",")] if option else []


def _check_key(option: str) -> Problem | None:
    if not option or not all(key_columns(option)):
        return Problem("`key` has an empty column name", "write `&key=id` or `&key=order_id,line`")
    return None


def table_names(option: str) -> list[str]:
    """The entries of the options `tables` and `exclude`, each with its schema."""
    return [name if "." in name else f"public.{name}" for name in key_columns(option)]


def _check_tables(option: str) -> Problem | None:
    names = table_names(option)
    if not names or not all(re.fullmatch(r"[^.*\0]+\.(\*|[^.*\0]+)", name) for name in names):
        return Problem("invalid list of tables", "write names such as `orders,sales.customers`, or `public.*`")
    return Problem(f"a capture is limited to {TABLES_MAX} tables") if len(names) > TABLES_MAX else None


def _validate(address: Address) -> Problem | None:
    for option, required in ((TABLES, CAPTURE), ("exclude", TABLES)):
        if option in address.options and required not in address.options:
            return Problem(f"`{option}` requires `{required}`", "write `?tables=public.*&capture=changes`")
    if CAPTURE in address.options:
        if polling := [name for name in OPTIONS if name in address.options]:
            return Problem(f"`{polling[0]}` cannot be combined with `{CAPTURE}`", "remove it; it applies to polling")
    elif not address.options.get("by"):
        return Problem(
            "a table source needs the option `by`",
            "specify an id or timestamp column, such as `&by=id` or `&by=updated_at`",
        )
    return None


OPTIONS = {"by": any_text, "key": _check_key, "delay": interval}
_CAPTURING = Connector(
    POSTGRESQL,
    "headworks.stage.capture.capture_source:CaptureSource",
    {**OPTIONS, CAPTURE: choice(CAPTURE, "changes"), TABLES: _check_tables, "exclude": _check_tables},
    _validate,
    _SINGLE,
    "a snapshot, then each change exactly once and in commit order",
)
SOURCES = (
    _CAPTURING._replace(
        constructor="headworks.stage.databases.postgresql_reader:create_source",
        guarantee=_GUARANTEE,
        variant=(CAPTURE, _CAPTURING),
    ),
    Connector(SQLITE, "headworks.stage.databases.sqlite_reader:create_source", OPTIONS, _validate, _SINGLE, _GUARANTEE),
)
