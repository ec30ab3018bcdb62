"""`hw backup` and `hw restore`: a whole platform in one file, and back.

Read next: `operations/backup/`.
"""

from __future__ import annotations

import os
import shlex
import time
from pathlib import Path
from typing import Any

import click

from headworks.cli.context import CliContext
from headworks.cli.options import answer_options
from headworks.cli.service_programs import reinstall_programs
from headworks.cli.text import Display, clock, many
from headworks.cli.times import seconds_of
from headworks.client import Answer
from headworks.client.find_home import command, home_named, home_of, not_running, platforms_folder, shown_name
from headworks.errors import Refused
from headworks.exit_codes import Exit
from headworks.home import Layout
from headworks.model.escaping import escape
from headworks.names import short
from headworks.sizes import size

LISTED_MAX = 20


@click.command()
@click.argument("file", type=click.Path())
@click.option("--overwrite", is_flag=True, help="Replace the file if it exists.")
@click.option(
    "--keep", type=click.IntRange(1), metavar="N", help="If FILE is a directory, keep only the N newest backups in it."
)
@click.option(
    "--keep-for", metavar="TIME", help="If FILE is a directory, delete backups older than this, such as `30d`."
)
@click.option(
    "--exclude", multiple=True, metavar="PATTERN", help="Skip user data; a glob relative to the home. Repeatable."
)
@answer_options
@click.pass_obj
def backup(cli: CliContext, /, file: str, keep: int | None, keep_for: str | None, **options: Any) -> None:
    """Back up a running or stopped platform to a file.

    FILE is a tar archive, compressed if its name ends in .gz or .tgz. If FILE is a directory, the archive is created
    there and named after the platform and the current time. It contains the store, topics, consumer offsets, values,
    shared data, apps, unit data or dumps, configuration files, history and logs. It also contains all secrets in plain
    text and is readable only by you; store it securely.

    Omitted data and files that changed during the copy are listed on stderr. An incomplete backup is written, but the
    command exits with status 3.

    Expired backups are deleted after the new one is written. The last complete backup and backups marked with `hw keep
    backup` are always retained. With both --keep and --keep-for, a backup is retained if either applies.
    """
    from headworks.operations.backup.old_backups import new_name, remove_old
    from headworks.operations.backup.writing import back_up
    from headworks.timeline import timeline_of

    home, now, keep_s = cli.home, time.time(), _keep_s(keep_for)
    if not (home / Layout.RUNTIME).is_dir():
        raise not_running(home)
    platform, target = shown_name(home), Path(file)
    if target.is_dir():
        target /= new_name(platform, now)
    elif keep is not None or keep_s is not None or file.endswith("/"):
        if target.exists():
            raise Refused(
                f"cannot back up into {file}: it is not a directory",
                hint="specify a directory when using --keep or --keep-for",
            )
        raise Refused(f"cannot back up into {file}: the directory does not exist", hint="create it, or mount its disk")
    answer = back_up(home.absolute(), target.absolute(), **options)
    removed = [str(path) for path in remove_old(target.absolute(), platform, keep, keep_s, timeline_of(home).now())]
    cli.show({**answer, "removed": removed}, backup_lines, lambda shown: [shown["file"]])
    _print_gaps(cli, answer)
    if not answer["complete"]:
        advice = "keep data in `${data_dir}`, give databases `data: {dump, load}`, and --exclude expendable files"
        cli.message(f"the backup is incomplete; {advice}", "red")
        raise click.exceptions.Exit(Exit.UNMET)


def _keep_s(text: str | None) -> float | None:
    """`--keep-for` in seconds."""
    keep_s = seconds_of(text) if text is not None else None
    if text is not None and keep_s is None:
        raise Refused(f"cannot parse {text!r} as a duration", hint="use a duration such as `12h` or `30d`")
    return keep_s


@click.command()
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@answer_options
@click.pass_obj
def restore(cli: CliContext, file: Path) -> None:
    """Restore a platform from a backup.

    Restores into the original home directory, or the one given by --home, which must be empty. The whole archive is
    verified before anything is written. Run `hw up` afterwards to start the platform.
    """
    from headworks.operations.backup.restoring import description_of, restore

    home = _home_for(cli, description_of(file))
    answer = restore(file, home)
    cli.show(answer, restored_lines, lambda shown: [shown["restored"]])
    _print_gaps(cli, answer)
    _print_missing_config(cli, home, answer)
    if home.stat().st_uid == os.geteuid():  # otherwise `hw up` installs them as the owner
        reinstall_programs(cli, home)
    if answer["dumps"]:
        cli.message(f"dumps are loaded when their services start: {', '.join(map(short, answer['dumps']))}")
    cli.message(f"run `{command(home)} up -d` to start the platform")
    if answer["complete"] is False:
        cli.message("the backup was incomplete; check the data listed above before you start the platform", "red")
        raise click.exceptions.Exit(Exit.UNMET)


def _print_gaps(cli: CliContext, answer: Answer) -> None:
    for expected, label, colour in ((True, "skipped", ""), (False, "not saved", "red")):
        omissions = [omission for omission in answer["omitted"] if omission["expected"] is expected]
        _print_list(cli, [f"{label}: {omission['name']} ({omission['reason']})" for omission in omissions], colour)
    _print_list(cli, [f"changed during the copy: {name}" for name in answer["changed"]], "red")


def _print_list(cli: CliContext, lines: list[str], colour: str) -> None:
    for line in lines[:LISTED_MAX]:
        cli.message(escape(line), colour)
    if len(lines) > LISTED_MAX:
        cli.message(f"and {len(lines) - LISTED_MAX} more; --json lists all of them", colour)


def _print_missing_config(cli: CliContext, home: Path, answer: Answer) -> None:
    from headworks.config.reading.applied_from import applied_from

    root = applied_from(home).folder
    missing = [path for path in answer["config_files"] if not os.path.exists(path)]
    directories = {root if Path(path).is_relative_to(root) else os.path.dirname(path) for path in missing}
    if directories:
        cli.message("configuration files are missing on this machine; units need them, so copy them back:", "yellow")
    for directory in sorted(directories):
        source, target = shlex.quote(f"{answer['config_copy']}{directory}"), shlex.quote(directory)
        cli.message(f"  `mkdir -p {target} && cp -rn {source}/. {target}`", "yellow")


def _home_for(cli: CliContext, description: Answer) -> Path:
    """The home that the user names; else the one of the same name among the homes of this user."""
    if word := cli.home_given or os.environ.get("HEADWORKS_HOME"):
        return home_named(word)
    from headworks.model.limits import NAME

    old = Path(description["home"])
    name = old.name if old.parent.name == platforms_folder().name else description["platform"]
    if not NAME.fullmatch(name):
        raise Refused("cannot choose a home directory: the backup has no valid platform name", hint="use --home NAME")
    return home_of(name)


def backup_lines(answer: Answer, display: Display) -> list[str]:
    """`hw.backup/1`: what was saved."""
    subject = answer["platform"] if answer["complete"] else f"an INCOMPLETE backup of {answer['platform']}"
    saved = f"saved {subject} in {answer['file']} ({size(answer['size_bytes'])}): {_content(answer)}"
    return [saved, *(f"removed {path}" for path in answer["removed"])]


def restored_lines(answer: Answer, display: Display) -> list[str]:
    """`hw.backup/1`: what was restored."""
    at = clock(answer["at"], now=display.now)
    return [f"restored {answer['platform']} as of {at} to {answer['restored']}: {_content(answer)}"]


def _content(answer: Answer) -> str:
    counts = [many(len(answer[what]), what[:-1]) for what in ("topics", "apps", "secrets")]
    counts += [many(len(answer["dumps"]), "dump")] if answer["dumps"] else []
    is_external = any(omission["name"] == "shared store" for omission in answer["omitted"])
    return f"{'local store' if is_external else 'store'}, history, output, {', '.join(counts)}"
