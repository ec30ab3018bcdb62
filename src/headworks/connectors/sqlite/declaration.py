"""SQLite tables. Implemented in `runtime/reader.py` and `runtime/writer.py`."""

from collections.abc import Collection

from headworks.connector_api import table_sources, table_targets
from headworks.connector_api.declaration import Connector, Scheme, file_path, split_path
from headworks.model.stage.specs import Address


def _parse(text: str, declared: Collection[str]) -> Address:
    path, options = split_path(text, {"table", *declared}, "`sqlite:`")
    if not (table := options.pop("table", "")) or not path.strip("/"):
        raise ValueError(
            f"the address has no {'file' if table else 'table'}; use the form sqlite:readings.db?table=readings"
        )
    return Address("sqlite", file_path(path), table, options)


SCHEME = Scheme(
    "sqlite",
    "SQLite",
    _parse,
    slots="headworks.connectors.sqlite.runtime.positions:sqlite_slots",
    locate="headworks.connectors.sqlite.runtime.positions:locate_sqlite",
    lookup="headworks.connectors.sqlite.runtime.lookup:create_lookup",
    form="sqlite:FILE?table=NAME",
    is_local=True,
    is_database=True,
    plain_name=lambda table: table.lower().removeprefix("main."),
)
SOURCES = (
    Connector(
        SCHEME,
        "headworks.connectors.sqlite.runtime.reader:create_source",
        table_sources.OPTIONS,
        table_sources.validate,
        table_sources.SINGLE_INSTANCE,
        table_sources.GUARANTEE,
    ),
)
TARGETS = (
    Connector(
        SCHEME,
        "headworks.connectors.sqlite.runtime.writer:create_target",
        table_targets.OPTIONS,
        table_targets.validate,
        recompute="headworks.connectors.sqlite.runtime.recompute:create_range",
    ),
)
