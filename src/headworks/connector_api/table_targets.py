"""The options that all table targets share. Implemented in `stage/databases/tables.py`."""

from headworks.connector_api.declaration import Option, OptionCheck, Problem, any_text, choice
from headworks.connector_api.retention import check_retention
from headworks.connector_api.table_sources import TABLES
from headworks.model.stage.specs import Address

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
    if all(key) and len(set(key)) == len(key) and (FROM_SOURCE not in key or len(key) == 1):
        return None
    return Problem("`upsert` must list each key column once", "write `upsert=id` or `upsert=shop,id`")


def validate(address: Address) -> Problem | None:
    """Reject options that contradict each other."""
    options = address.options
    if TABLES in options:
        return Problem(f"`{TABLES}` is an option of change capture", "write `table=*` in the target")
    is_replica = is_table_pattern(address.name) or options.get("upsert") == FROM_SOURCE or "from_table" in options
    if is_replica and "retention" in options:
        return Problem("a replica cannot have a `retention`", "delete the rows in the source instead")
    if is_table_pattern(address.name):
        if options.get("upsert", FROM_SOURCE) != FROM_SOURCE or "from_table" in options:
            return Problem("`table=*` replicates every table with its own key", "remove `upsert` and `from_table`")
    elif "from_table" in options and "upsert" not in options:
        return Problem("`from_table` requires `upsert`", "add `&upsert=*`")
    elif "." in options.get("from_table", ""):
        return Problem("`from_table` takes the name of a table without its schema")
    return None


OPTIONS: dict[str, OptionCheck] = {
    "upsert": _check_upsert,
    "truncate": choice("truncate", "true", "false"),
    "from_table": any_text,
    "retention": Option(check_retention, "Delete rows whose `time` is older than this"),
}
