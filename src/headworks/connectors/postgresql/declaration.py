"""PostgreSQL tables. Implemented in `runtime/reader.py`, `runtime/capture_source.py` and `runtime/writer.py`."""

import re
from collections.abc import Collection

from headworks.connector_api import table_sources, table_targets
from headworks.connector_api.declaration import Connector, Problem, Scheme, choice, split_options
from headworks.connector_api.table_sources import CAPTURE, TABLES, TABLES_MAX, key_columns
from headworks.connector_api.table_targets import NANOSECONDS, epoch_units
from headworks.model.stage.specs import Address

_LOOPBACK = re.compile(r"^(127\.0\.0\.1|\[::1\])(?=:|$)")


def _parse(text: str, declared: Collection[str]) -> Address:
    """Undeclared options are passed to libpq."""
    url, options = split_options(text, {"table", *declared})
    if TABLES in options and "table" in options:
        raise ValueError(f"the address has both `table` and `{TABLES}`")
    if not (table := TABLES if TABLES in options else options.pop("table", "")):
        raise ValueError("the address has no table; use the form postgresql://writer@db/plant?table=readings")
    return Address("postgresql", f"postgresql:{url}", table, options)


def _plain_server(text: str) -> str:
    """Host names are not resolved."""
    server, _, database = text.removeprefix("//").partition("/")
    server = _LOOPBACK.sub("localhost", server.lower().removesuffix(":5432"))
    return f"//{server}/{database}"


def table_names(option: str) -> list[str]:
    """The entries of the options `tables` and `exclude`, each with its schema."""
    return [name if "." in name else f"public.{name}" for name in key_columns(option)]


def _check_tables(option: str) -> Problem | None:
    names = table_names(option)
    if not names or not all(re.fullmatch(r"[^.*\0]+\.(\*|[^.*\0]+)", name) for name in names):
        return Problem("invalid list of tables", "write names such as `orders,sales.customers`, or `public.*`")
    return Problem(f"a capture is limited to {TABLES_MAX} tables") if len(names) > TABLES_MAX else None


def _check_epoch(option: str) -> Problem | None:
    for unit in epoch_units(option).values():
        if unit not in NANOSECONDS:
            hint = f"write `epoch=UNIT` or `epoch=COLUMN:UNIT` with one of {', '.join(NANOSECONDS)}"
            return Problem(f"`{unit}` is not a time unit", hint)
    return None


SCHEME = Scheme(
    "postgresql",
    "PostgreSQL",
    _parse,
    extra="postgresql",
    aliases=("postgres",),
    slots="headworks.connectors.postgresql.runtime.positions:postgresql_slots",
    locate="headworks.connectors.postgresql.runtime.positions:locate_postgresql",
    lookup="headworks.connectors.postgresql.runtime.lookup:create_lookup",
    form="postgresql://HOST/DATABASE?table=NAME",
    is_database=True,
    plain_name=lambda table: table.removeprefix("public."),
    plain_server=_plain_server,
)
_CAPTURING = Connector(
    SCHEME,
    "headworks.connectors.postgresql.runtime.capture_source:CaptureSource",
    {**table_sources.OPTIONS, CAPTURE: choice(CAPTURE, "changes"), TABLES: _check_tables, "exclude": _check_tables},
    table_sources.validate,
    table_sources.SINGLE_INSTANCE,
    "a snapshot, then each change exactly once and in commit order",
)
SOURCES = (
    _CAPTURING._replace(
        constructor="headworks.connectors.postgresql.runtime.reader:create_source",
        guarantee=table_sources.GUARANTEE,
        variant=(CAPTURE, _CAPTURING),
    ),
)
TARGETS = (
    Connector(
        SCHEME,
        "headworks.connectors.postgresql.runtime.writer:create_target",
        {**table_targets.OPTIONS, "epoch": _check_epoch},
        table_targets.validate,
        recompute="headworks.connectors.postgresql.runtime.recompute:create_range",
        writing_options=("sslmode", "sslrootcert", "insecure", "connect_timeout"),
    ),
)
EXTRAS = {"postgresql": ("psycopg",)}
