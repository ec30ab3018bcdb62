"""`hw query`. Implemented in `historian/queries/`."""

import tempfile
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.query_extra import require_query_extra
from headworks.cli.resident.caller import run_in_resident
from headworks.errors import Refused
from headworks.roles import check_topic
lazy from headworks.cli import query_output
lazy from headworks.foundation.sizes import size
lazy from headworks.historian.queries import engine, limits, scan, tables
lazy from headworks.native.machine import memory_bytes
lazy from headworks.operations.platform_zone import zone_of

REMOTE_DEADLINE_S, REMOTE_WAIT_S = 1200.0, 60.0
REMOTE_MEMORY_BYTES = 512 << 20  # or a quarter of the machine's, if that is more


@declare(role="viewer", recorded=None, is_privileged=True)
@click.command()
@click.argument("sql")
@click.option("--from", "start", metavar="TIME", help="Only records from this time on: 1h, 14:05 or 2026-05-01.")
@click.option("--until", metavar="TIME", help="Only records before this time.")
@click.option("--memory", metavar="SIZE", default="512MB", show_default=True, help="Memory limit of DuckDB.")
@click.option("--csv", "as_csv", is_flag=True, help="Print CSV that is safe to open in a spreadsheet.")
@output_options
@click.pass_obj
def query(cli: CliContext, /, sql: str, *, start: str | None, until: str | None, memory: str, as_csv: bool) -> None:
    """Run a SQL query over topics and their history.

    SQL is one SELECT statement in DuckDB's dialect. A table is a topic, or the name of a stage with a Parquet target.
    `history.TOPIC` is a topic together with its archive. Times are in the platform's `zone`.

    \b
    Examples:
      hw query "select key, avg(celsius) from readings group by key" --from 1h
      hw query "from resample('readings', ['oven-3.celsius'], every := '1m')" --from 1d
      hw query "select * from archive" --csv > archive.csv
    """
    if as_csv and not cli.is_person:
        raise Refused("cannot use --csv with another output format", hint="omit --json and -o")
    require_query_extra(cli, "run the query")
    run_in_resident(cli)
    now, period = time.time(), scan.ALL_TIME
    zone = zone_of(cli.client())
    if start is not None:
        period = range(round(zone.instant(start, now) * 1000), period.stop)
    if until is not None:
        period = range(period.start, round(zone.instant(until, now) * 1000))
    if not period:
        raise Refused("cannot run the query: the time range is empty", hint="set --from to a time before --until")
    with tempfile.TemporaryDirectory(prefix="hw-query-") as scratch, _admitted(cli, memory) as slot:
        catalog = tables.TableCatalog(cli.client, cli.message, Path(scratch), scan.Scan(period))
        catalog.redactor = cli.redactor()
        consume = query_output.print_csv if as_csv else partial(query_output.show, cli)
        guard, bounds = (check_topic, limits.QueryLimits(REMOTE_DEADLINE_S)) if cli.is_restricted else (None, None)
        engine.run(sql, catalog, memory, consume, guard=guard, zone=zone, limits=bounds, on_last_row=slot.close)


def _admitted(cli: CliContext, memory: str) -> ExitStack:
    """Limit the process of a remote caller. Except for an administrator, wait for a slot, which the result holds."""
    working_bytes = engine.memory_bytes(memory)
    if cli.is_remote:
        limits.restrict_process(working_bytes)
    if not cli.is_restricted:
        return ExitStack()
    if working_bytes > (allowed_bytes := max(REMOTE_MEMORY_BYTES, memory_bytes() // 4)):
        raise Refused(f"cannot use --memory {memory}: only an administrator may use more than {size(allowed_bytes)}")
    return limits.slot(cli.home, REMOTE_WAIT_S)
