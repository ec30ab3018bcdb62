"""PostgreSQL and SQLite tables as targets. Implemented in `stage/databases/tables.py`."""

from __future__ import annotations

from headworks.connectors.databases import POSTGRESQL, SQLITE
from headworks.connectors.declaration import Connector, Problem, choice
from headworks.model.stages import Address

FROM_SOURCE = "*"  # in `table` and `upsert`: as in the captured source
NANOSECONDS = {"days": 86_400 * 10**9, "s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}  # by unit of `epoch`


def is_table_pattern(name: str) -> bool:
    """Whether the name is `*` or `SCHEMA.*`."""
    return name.rpartition(".")[2] == FROM_SOURCE


def source_table(target: Address) -> str:
    """The table that a target replicates from a capture with `tables=`."""
    return target.options.get("from_table") or target.name.rpartition(".")[2]


def upsert_key(option: str) -> tuple[str, ...]:
    """The columns in `upsert=shop,id`."""
    return tuple(name.strip() for name in option.split(","))


def epoch_units(option: str) -> dict[str, str]:
    """The units in `epoch=ms,born:days`, by case-folded column. The empty name holds the default."""
    entries = (entry.rpartition(":") for entry in option.split(","))
    return {column.strip().casefold(): unit.strip() for column, _, unit in entries}


def _check_upsert(option: str) -> Problem | None:
    key = upsert_key(option.casefold())
    if all(key) and len(set(key)) == len(key):
        return None
    return Problem("`upsert` must list each key column once", "write `upsert=id` or `upsert=shop,id`")


def _check_epoch(option: str) -> Problem | None:
    for unit in epoch_units(option).values():
        if unit not in NANOSECONDS:
            hint = f"write `epoch=UNIT` or `epoch=COLUMN:UNIT` with one of {', '.join(NANOSECONDS)}"
            return Problem(f"`{unit}` is not a time unit", hint)
    return None


_OPTIONS = {"upsert": _check_upsert, "truncate": choice("truncate", "true", "false")}
TARGETS = (
    Connector(
        POSTGRESQL, "headworks.stage.databases.postgresql_writer:create_target", {**_OPTIONS, "epoch": _check_epoch}
    ),
    Connector(SQLITE, "headworks.stage.databases.sqlite_writer:create_target", _OPTIONS),
)
