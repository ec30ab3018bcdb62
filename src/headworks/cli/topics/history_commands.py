"""`hw topic history`, `load` and `correct`. `history_views.py` formats their results."""

from __future__ import annotations

import re
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import IO, Any, NamedTuple

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.topics.csv_options import csv_options
from headworks.client import Answer
from headworks.errors import Refused
from headworks.foundation.durations import duration
from headworks.operations.platform_zone import PlatformZone, zone_of
lazy from headworks.cli.query_extra import require_query_extra
lazy from headworks.cli.topics.history_views import change_view, overview_view
lazy from headworks.historian.loads.names import read_names
lazy from headworks.historian.loads.overview import history_overview
lazy from headworks.historian.loads.readings import Exports
lazy from headworks.historian.loads.running import change_history
lazy from headworks.historian.loads.shapes import ExportOptions
lazy from headworks.history.changes import edits
lazy from headworks.history.changes.editor import ChangeOrder
lazy from headworks.history.changes.edits import Edit
lazy from headworks.history.changes.load import Load
lazy from headworks.history.changes.undo import Undo
lazy from headworks.history.changes.workspace import SQL_TIME
lazy from headworks.history.files.journal import Journal
lazy from headworks.operations.listener import ThrottledProgress
lazy from headworks.roles import check_topic
lazy from headworks.tabular.layout import CsvOptions

INTERVAL_S_MAX = 366 * 86_400
_ASSIGNMENT = re.compile(r'\s*(?:"((?:[^"]|"")+)"\s*|([^=]+))=(.*\S)\s*', re.DOTALL)


class _Change(NamedTuple):
    """After the edit, `details` returns further fields of the response."""

    edit_for: Callable[[Journal], Edit]
    details: Callable[[], Answer] = dict


@declare(role="viewer", recorded=None, is_privileged=True)
@click.command()
@click.argument("name")
@output_options
@click.pass_obj
def history(cli: CliContext, name: str) -> None:
    """Show a topic's history: its extent, gaps and changes."""
    if cli.is_restricted:
        check_topic(name)
    require_query_extra(cli, "show the history")
    cli.show(history_overview(cli.client(), name), partial(overview_view, zone=zone_of(cli.client()).rules))


@declare(role="admin", recorded="by_command")
@click.command()
@click.argument("name")
@click.option("--from", "start", metavar="TIME", help="Start of the range, such as 3d, 2026-05-01 or earliest.")
@click.option("--until", "end", metavar="TIME", help="Exclusive end of the range.")
@click.option("--key", "keys", multiple=True, metavar="KEY", help="Only this key; `*` matches any text. Repeatable.")
@click.option("--where", metavar="CONDITION", help="Only the rows that meet a condition in DuckDB's SQL.")
@click.option("--delete", is_flag=True, help="Delete the rows.")
@click.option("--set", "assignments", multiple=True, metavar="COLUMN=EXPRESSION", help="Change values. Repeatable.")
@click.option(
    "--names", type=click.File("rb"), metavar="FILE", help="Rename keys by a list with the columns `old,key`."
)
@click.option("--deduplicate", is_flag=True, help="Delete repeated copies of readings.")
@click.option("--retype", "types", multiple=True, metavar="COLUMN=TYPE", help="Change a field's type. Repeatable.")
@click.option("--undo", type=click.IntRange(min=1), metavar="NUMBER", help="Revert a load or correction.")
@click.option("--replace", is_flag=True, help="With a new key or time, overwrite the values that are there.")
@click.option("--note", default="", help="The reason, for `hw topic history`.")
@click.option("--yes", is_flag=True, help="Change the history instead of previewing the effect.")
@output_options
@click.pass_obj
def correct(cli: CliContext, /, name: str, **choice: Any) -> None:
    """Delete, change or rename archived readings.

    Rewrites the files of the topic's archive. Every change can be undone. Times are in the platform's zone.

    \b
    Examples:
      hw topic correct readings --from 7d --where 'kw > 9000' --delete
      hw topic correct readings --key press-1 --from 2026-03-02 --set 'kwh = kwh / 10'
      hw topic correct readings --key old --from earliest --set "key = 'new'"
    """
    _check_usage(choice)
    require_query_extra(cli, "correct the history")
    period = period_of(zone_of(cli.client()), choice["start"], choice["end"])
    choice["names"] = choice["names"] and _new_keys(choice["names"])
    run_change(cli, name, _Change(partial(_edit, choice, period)), choice, ThrottledProgress(cli.message))


@declare(role="admin", recorded="by_command")
@click.command()
@click.argument("name")
@click.argument("files", nargs=-1, required=True, type=click.File("rb"))
@click.option("-k", "--key", help="The key of all readings.")
@click.option("--signals", metavar="PATTERN", help="Split the names of signals, as in '{key}.{field}' or '{key}'.")
@click.option("--signal-column", metavar="COLUMN", help="With one row per signal: the column that has its name.")
@click.option("--value-column", metavar="COLUMN", help="With --signal-column: the column that has its value.")
@click.option("--only", multiple=True, metavar="COLUMN=TEXT", help="Only rows such as Site=North. Repeatable.")
@click.option("--quality-column", metavar="COLUMN", help="The column that rates each row (default: `quality`).")
@click.option(
    "--good", multiple=True, metavar="QUALITY", help="A valid quality, such as 192; others are not. Repeatable."
)
@click.option(
    "--interval",
    metavar="DURATION",
    help="The time between readings, or `changes` (default: the usual gap of each field).",
)
@click.option(
    "--stamped",
    type=click.Choice(["start", "end"]),
    help="With `end`, totals have the time at which their --interval ends; they are stored at its start.",
)
@click.option("--from", "start", metavar="TIME", help="Only readings from this time on.")
@click.option("--until", "end", metavar="TIME", help="Only readings before this time.")
@click.option(
    "--names", type=click.File("rb"), metavar="FILE", help="A list of new names: `old,key` or `old,key,field`."
)
@csv_options
@click.option("--replace", is_flag=True, help="Overwrite stored values that differ, and those of corrections.")
@click.option("--fill-gaps", is_flag=True, help="The files are complete, so stop reporting the gaps in their period.")
@click.option("--note", default="", help="The source or reason, for `hw topic history`.")
@click.option("--yes", is_flag=True, help="Change the history instead of previewing the effect.")
@output_options
@click.pass_obj
def load(cli: CliContext, /, name: str, files: tuple[IO[bytes], ...], **choice: Any) -> None:
    """Import past readings from CSV, XLSX or Parquet files.

    Writes to the topic's archive, and skips the readings that it already has. Nothing is written unless all files are
    valid. --key-column, --field, --string and --null also apply to Parquet. Times are in the platform's zone.

    \b
    Examples:
      hw topic load readings 2025.csv --key-column meter --field time=Date
      hw topic load readings tags.csv --signal-column Tag --signals '{key}.{field}'
    """
    interval_ms = _interval_ms(choice["interval"])
    if choice["stamped"] == "end" and not interval_ms:
        raise click.UsageError("--stamped end needs the length of the interval, such as --interval 15m")
    require_query_extra(cli, "load the files")
    zone, progress = zone_of(cli.client()), ThrottledProgress(cli.message)
    choice["csv"] = CsvOptions(**{option: choice[option] for option in CsvOptions._fields})
    choice["period"] = period_of(zone, choice["start"], choice["end"])
    choice["stamp_offset_ms"] = interval_ms if choice["stamped"] == "end" else 0
    choice["names"] = choice["names"] and read_names(choice["names"])
    options = ExportOptions(**{option: choice[option] for option in ExportOptions._fields})
    exports = Exports(files, options, zone.rules, progress)
    edit = Load(
        exports.read,
        exports.warnings,
        replace=choice["replace"],
        fills_gaps=choice["fill_gaps"],
        interval_ms=interval_ms,
        explain=exports.explain,
    )

    def details() -> Answer:
        intervals = [
            {
                "kind": "unknown" if ms is None else "sampled" if ms else "on_change",
                "interval_s": ms / 1000 if ms else None,
                "keys": count,
            }
            for ms, count in edit.intervals.most_common()
        ]
        return {"invalid": exports.invalid, "intervals": intervals}

    run_change(cli, name, _Change(lambda _: edit, details), choice, progress)


def _interval_ms(text: str | None) -> int | None:
    """0 stands for `changes`."""
    if text is None or text == "changes":
        return None if text is None else 0
    with suppress(ValueError):
        if 0.001 <= (interval_s := duration(text)) <= INTERVAL_S_MAX:
            return round(interval_s * 1000)
    raise click.UsageError("--interval must be `changes`, or a duration between 1ms and 366d, such as 15m")


def _check_usage(choice: Mapping[str, Any]) -> None:
    if sum(bool(choice[action]) for action in ("delete", "assignments", "names", "deduplicate", "types", "undo")) != 1:
        raise click.UsageError("use exactly one of --delete, --set, --names, --deduplicate, --retype and --undo")
    texts = [*choice["keys"], *choice["assignments"], *choice["types"], choice["where"], choice["end"]]
    if any(text is not None and (not text.strip() or re.search("[\ud800-\udfff]", text)) for text in texts):
        raise click.UsageError("an option is empty, or is not valid UTF-8")
    selects_rows = choice["keys"] or choice["where"] or choice["end"] or choice["start"] not in (None, "earliest")
    if choice["types"] or choice["undo"]:
        if selects_rows:
            raise click.UsageError("--retype and --undo apply to the whole history; omit the range, --key and --where")
    elif not choice["start"]:
        raise click.UsageError(
            "specify the start of the range with --from; use `--from earliest` for the whole history"
        )
    if choice["replace"] and not (choice["assignments"] or choice["names"]):
        raise click.UsageError("--replace needs --set or --names")


def _new_keys(file: IO[bytes]) -> dict[str, str]:
    names = read_names(file)
    if any(name.field for name in names.values()):
        raise Refused(f"cannot use {file.name}: a correction renames only keys", hint="remove the column `field`")
    return {old: name.key for old, name in names.items()}


def _edit(choice: Mapping[str, Any], period: range, journal: Journal) -> Edit:
    selection = edits.RowSelection(period, choice["keys"], choice["where"] or "")
    if choice["undo"]:
        return Undo(journal, choice["undo"])
    if choice["types"]:
        return edits.Retype(_assigned("--retype", choice["types"], "celsius=float"))
    if choice["names"]:
        return edits.Rename(selection, choice["names"], replace=choice["replace"])
    if choice["assignments"]:
        assignments = _assigned("--set", choice["assignments"], "kwh = kwh / 10")
        return edits.Update(selection, assignments, replace=choice["replace"])
    return edits.Delete(selection) if choice["delete"] else edits.Deduplicate(selection)


def _assigned(option: str, texts: Sequence[str], example: str) -> dict[str, str]:
    assigned = dict[str, str]()
    for text in texts:
        if not (match := _ASSIGNMENT.fullmatch(text)):
            raise Refused(f"cannot parse {option} {text[:80]!r}", hint=f"write it like {option} '{example}'")
        name = (match[1].replace('""', '"') if match[1] else match[2].strip()).casefold()
        if name in assigned:
            raise Refused(f"cannot use {option} twice for the column `{name[:80]}`")
        assigned[name] = match[3].strip()
    return assigned


def period_of(zone: PlatformZone, start: str | None, end: str | None) -> range:
    """The range of `--from` and `--until`, in milliseconds."""

    def time_ms(text: str) -> int:
        return min(max(round(zone.instant(text, now) * 1000), SQL_TIME.start), SQL_TIME.stop)

    now = time.time()
    start_ms = SQL_TIME.start if start is None or start == "earliest" else time_ms(start)
    if not (period := range(start_ms, SQL_TIME.stop if end is None else time_ms(end))):
        raise Refused("cannot use the time range: it is empty", hint="set --from to a time before --until")
    return period


def run_change(
    cli: CliContext,
    name: str,
    change: _Change,
    choice: Mapping[str, Any],
    progress: ThrottledProgress,
) -> None:
    """Preview or commit a change, and print its effect. `choice` has the parameters `note` and `yes`."""
    order = ChangeOrder(note=choice["note"], description=_given_options(), is_confirmed=choice["yes"])
    view = partial(change_view, zone=zone_of(cli.client()).rules)
    response = change_history(cli.client(), name, change.edit_for, order, progress) | change.details()
    cli.show(response, view)
    if response["has_effect"] and not choice["yes"]:
        cli.message("nothing was changed; add --yes to apply this")


def _given_options() -> str:
    """The arguments that determine the change, as a shell would take them."""
    context, words = click.get_current_context(), list[str]()
    for parameter in context.command.params:
        value = context.params.get(parameter.name or "")
        if not value or parameter.name in ("name", "note", "yes"):
            continue
        for item in value if isinstance(value, tuple) else [value]:
            words += parameter.opts[-1:] if isinstance(parameter, click.Option) else []
            words += [] if item is True else [_quoted(str(getattr(item, "name", item)))]
    return " ".join(words)


def _quoted(text: str) -> str:
    return f'"{text}"' if "'" in text and not re.search(r'["$`\\!]', text) else shlex.quote(text)
