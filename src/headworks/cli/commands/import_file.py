"""`hw import`: converts the configuration files of other tools.

Read next: `headworks/config/importers/`.
"""

import re
import socket
from dataclasses import replace
from pathlib import Path

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display
from headworks.errors import Conflict
from headworks.foundation.files import sync_tree
from headworks.foundation.sizes import pluralize
lazy from headworks.config.importers import convert_files, read_file
lazy from headworks.operations.import_sources import crontabs, evaluate_javascript, is_file, systemd_units
lazy from headworks.operations.local_zone import local_zone

WRITTEN = "platform.yaml"
SCRIPTS = (".js", ".cjs", ".mjs")
# Directories in which a platform.yaml does not belong.
SYSTEM_DIRECTORIES = re.compile(r"/(?:etc|lib|run|usr/(?:local/)?(?:lib|share)|var/spool)(?:/.*)?")


@declare(role=None, recorded=None)
@click.command("import")
@click.argument("files", metavar="FILE...", nargs=-1, type=click.Path())
@click.option(
    "--from-system",
    is_flag=True,
    help="Import this machine's crontabs, and accept systemd unit names as arguments.",
)
@click.option(
    "--write",
    is_flag=True,
    help="Write platform.yaml next to the source files instead of printing it. If they are in several directories "
    "or a system directory, write it to the current directory.",
)
@click.option("--app", metavar="NAME", help="Produce an app.yaml for `hw deploy` and `git push` instead.")
@click.option("--environment", metavar="NAME", default="", help="For PM2: add the variables of `env_NAME`.")
@click.option("--evaluate", is_flag=True, help="For PM2: execute the files with Node.js and import their exports.")
@output_options
@click.pass_obj
def import_file(
    cli: CliContext,
    *,
    files: tuple[str, ...],
    from_system: bool,
    write: bool,
    app: str | None,
    environment: str,
    evaluate: bool,
) -> None:
    """Convert other tools' configuration to a platform.yaml.

    The source files are not modified. The report lists settings that have no equivalent and jobs to disable in the old
    scheduler.

    \b
    hw import crontab supervisord.conf --write
    hw import --from-system nginx.service /etc/supervisord.conf --write
    """
    if not files and not from_system:
        raise click.UsageError("specify a file or --from-system")
    directory = Path() if from_system else _target_directory(files)
    target = directory / (WRITTEN if app is None else "app.yaml")
    if write and target.exists():
        raise Conflict(
            f"cannot write {target}: the file already exists", hint="move the file, or omit --write to print the result"
        )
    sources = [read_file(file) for file in files if not from_system or is_file(file)]
    if from_system:
        sources += [*systemd_units(name for name in files if not is_file(name)), *crontabs(cli.message)]
    if evaluate:
        sources = [
            replace(source, text=evaluate_javascript(source.path)) if source.name.endswith(SCRIPTS) else source
            for source in sources
        ]
    name = directory.resolve().name or socket.gethostname()
    converted = convert_files(sources, zone=local_zone(), platform=name, directory=directory, environment=environment)
    if app is not None:
        converted = replace(converted, text=converted.as_app(app))
    remarks = [
        {"file": item.location.file, "line": item.location.line, "key": item.key, "text": item.text, "kind": item.kind}
        for item in converted.remarks
    ]
    response = {"schema": "hw.import/1", "format": converted.format, "text": converted.text, "remarks": remarks}
    for remark in converted.remarks:
        cli.message(str(remark), "yellow")
    if write:
        with target.open("x") as opened:
            opened.write(converted.text)
        sync_tree(target)
        left_out = sum(remark["kind"] == "left out" for remark in remarks)
        missing = f", {pluralize(left_out, 'key')} without an equivalent" if left_out else ""
        cli.message(f"wrote {target} from {converted.format}{missing}")
    cli.show(response, lambda _, display: [] if write else _lines(converted.text, display), lambda _: [])


def _target_directory(files: tuple[str, ...]) -> Path:
    """The directory for platform.yaml: that of the input files, unless they differ or are system files."""
    directories = {Path(file).parent for file in files}
    directory = directories.pop()
    return Path() if directories or SYSTEM_DIRECTORIES.fullmatch(str(directory.resolve())) else directory


def _lines(text: str, display: Display) -> list[str]:
    """The file's lines, with comments dimmed on a terminal."""
    return [display.paint(line, "dim") if line.startswith("#") else line for line in text.rstrip("\n").split("\n")]
