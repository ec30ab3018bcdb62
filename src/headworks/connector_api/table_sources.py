"""The options that all table sources share. Implemented in `stage/databases/table_source.py`."""

from headworks.connector_api.declaration import (
    Problem,
    any_text,
    interval,
)
from headworks.model.stage.specs import Address

CAPTURE = "capture"
TABLES = "tables"  # an option of change capture, and the name of such a source, which outlasts changes of the list
TABLES_MAX = 200  # of one capture; its position must fit into the note of a Kafka offset
RESERVED_PREFIXES = ("headworks_positions", "headworks_snapshot_")  # of the tables that targets keep for themselves
DEFAULT_DELAY = "5s"
GUARANTEE = "each polled row once; deletes and intermediate updates are not captured"
SINGLE_INSTANCE = "only one process can read a table"


def key_columns(option: str) -> list[str]:
    """The column names in the option `key`."""
    return [name.strip() for name in option.split(",")] if option else []


def _check_key(option: str) -> Problem | None:
    if not option or not all(key_columns(option)):
        return Problem("`key` has an empty column name", "write `&key=id` or `&key=order_id,line`")
    return None


def validate(address: Address) -> Problem | None:
    """Require the options of either polling or change capture."""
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
