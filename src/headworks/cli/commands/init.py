"""`hw init`: writes a starter platform.yaml or one for a device, or copies an example.

The examples and the JSON Schema are in the directories `examples` and `schemas`, at the root of a clone or inside the
installed package (see `pyproject.toml`).

Read next: `examples/station/README.md`, the most complete example.
"""

import os
import sys
from pathlib import Path
from typing import NamedTuple
lazy from collections.abc import Iterable

import click

import headworks
from headworks import extras
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import format_options
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.find_home import home_named, home_of, known_homes, name_of
from headworks.config.reading.locate import FILE_NAME, FILE_NAMES
from headworks.connector_api.discovery import WAIT_S, WAIT_S_MAX
from headworks.errors import Conflict
from headworks.foundation import installer
from headworks.foundation.control_characters import escape_controls, json_text
from headworks.foundation.files import sync_tree
from headworks.foundation.sizes import first_few
from headworks.native import IS_WINDOWS
from headworks.native.paths import quote
lazy from headworks.config.importers.merging import free_name, plain_name
lazy from headworks.operations.first_chart.device_url import lacks_password, with_password
lazy from headworks.operations.first_chart.drafting import InitOrder, draft_platform, store_secrets

SHOWN_READINGS_MAX = 40
CELL_CHARS_MAX = 60
SCHEMA = "platform.schema.json"
FIRST = f"""\
# yaml-language-server: $schema={SCHEMA}
# After an edit, run `hw plan` in this directory to preview the changes, and `hw apply` to apply them.
# `hw explain services` describes the keys.

platform: NAME

services:                   # long-running programs, restarted when they exit

  clock:
    command: [sh, -c, "while sleep 1; do date; done"]   # replace with [./program, argument]

tasks:                      # programs that run to completion

  disk:
    command: [df, -h, /]
    trigger: {{every: 1m}}    # or {{cron: 30 6 * * Mon-Fri, zone: Europe/London}}
    depends_on: {{clock: ready}}
"""
WITHOUT_SHELL = {
    '[sh, -c, "while sleep 1; do date; done"]': (
        r'[python, -c, "import time\nwhile True: print(time.ctime()); time.sleep(1)"]'
    ),
    "[df, -h, /]": """[python, -c, "import shutil; print(shutil.disk_usage('/'))"]""",
}


class Example(NamedTuple):
    """An entry of `hw init --list`."""

    about: str
    needs: str = ""
    connector_extras: tuple[str, ...] = ()
    directory: str = ""  # in `examples`, if it differs from the name


EXAMPLES = {
    "station": Example(
        "Modbus devices with history, an alarm and a dashboard",
        "connector extras",
        connector_extras=("modbus", "query"),
    ),
    "plant": Example(
        "the same as `station`", "connector extras", connector_extras=("modbus", "query"), directory="station"
    ),
    "recorder": Example("your own programs that write and read a topic exactly once"),
    "pipeline": Example(
        "Modbus and MQTT readings into PostgreSQL and S3",
        "connector extras",
        connector_extras=("modbus", "mqtt", "postgresql", "query", "s3"),
    ),
    "chain": Example("shell, Python and C programs connected by topics", "gcc, librdkafka, json-c"),
    "opcua": Example("collecting readings from an OPC UA server", "asyncua", connector_extras=("opcua",)),
    "shop": Example("deploying, upgrading and rolling back an app"),
    "webstack": Example("Django, Celery, PostgreSQL, Redis and a Node.js app", "python3-venv, npm"),
    "depot": Example("an app with model, scripts, lib and processes directories"),
    "monitoring": Example("metrics for Prometheus, alert rules, a Grafana dashboard", "prometheus, grafana"),
    "patroni": Example("replicated PostgreSQL on three nodes", "patroni"),
    "reference": Example("every key of platform.yaml"),
}


@declare(role=None, recorded=None)
@click.command()
@click.argument("directory", required=False, type=click.Path(path_type=Path))
@click.option("--example", metavar="NAME", type=click.Choice(list(EXAMPLES)), help="Copy this example instead.")
@click.option("--list", "listing", is_flag=True, help="List the examples.")
@click.option("--from", "url", metavar="URL", help="Read this device, and write a stage, a history and a dashboard.")
@click.option("--tags", metavar="FILE", help="With --from: the register or tag list, as CSV or XLSX.")
@click.option(
    "--wait",
    metavar="SECONDS",
    type=click.FloatRange(0.1, WAIT_S_MAX),
    help=f"With --from: how long to collect messages, or responses to a broadcast. Default: {WAIT_S:g}.",
)
@format_options
@click.pass_obj
def init(
    cli: CliContext,
    directory: Path | None,
    *,
    example: str | None,
    listing: bool,
    url: str | None,
    tags: str | None,
    wait: float | None,
) -> None:
    """Create a platform.yaml, or copy an example.

    DIRECTORY defaults to the current directory, or with --example to a new directory named after the example. Existing
    files are never overwritten.

    \b
    hw init shop
    hw init --example station
    hw init --from mqtt://hub/plant/#
    hw init --from modbus://10.0.0.7/1 --tags registers.csv
    """
    if url is None and (tags or wait):
        raise click.UsageError(f"`{'--tags' if tags else '--wait'}` requires `--from`")
    if url is not None:
        if example or listing:
            raise click.UsageError("`--from` cannot be combined with `--example` or `--list`")
        _init_from_device(cli, directory or Path(), url, tags, wait or WAIT_S)
        return
    if listing:
        rows = [{"name": name, "about": entry.about, "needs": entry.needs} for name, entry in EXAMPLES.items()]
        cli.show({"schema": "hw.examples/1", "examples": rows}, _list, lambda _: EXAMPLES)
        return
    target = directory or Path(example or "")
    if example:
        source = packaged("examples") / (EXAMPLES[example].directory or example)
        files = {
            file.relative_to(source): file.read_bytes()
            for file in sorted(source.rglob("*"))
            if file.is_file() and "__pycache__" not in file.parts
        }
    else:
        files = _starter_files(target)
    _write(target, files)
    up = f"hw up {quote(str(target))}"
    prerequisites = missing(EXAMPLES[example]) if example else []
    written = [str(target / name) for name in files]
    response = {"schema": "hw.init/1", "folder": str(target), "files": written, "next": [*prerequisites, up]}
    cli.show(response, _summary_lines, lambda _: written)


def _init_from_device(cli: CliContext, directory: Path, url: str, tags: str | None, wait_s: float) -> None:
    _check_free(directory, ())
    if lacks_password(url) and sys.stdin.isatty():
        url = with_password(url, click.prompt("Password", default="", show_default=False, hide_input=True, err=True))
    name = _platform_name(directory)
    given_home = cli.home_given or os.environ.get("HEADWORKS_HOME")
    home = home_named(given_home) if given_home else home_of(name)
    draft = draft_platform(cli.message, InitOrder(url, tags, wait_s, name, directory, home))
    files = draft.files | _schema_file(directory)
    _check_free(directory, files)
    store_secrets(home, draft.secrets)
    _write(directory, files)
    for warning in draft.warnings:
        cli.message(warning, "yellow")
    written = [str(directory / name) for name in files]
    response = {
        "schema": "hw.init/1",
        "folder": str(directory),
        "files": written,
        "next": [*_installation(draft.extras), f"hw up {quote(str(directory))}"],
        "readings": [reading._asdict() for reading in draft.readings],
        "secrets": list(draft.secrets),
    }
    cli.show(response, _device_lines, lambda _: written)


def packaged(name: str) -> Path:
    """The path of the `examples` or `schemas` directory."""
    package = Path(headworks.__file__).parent
    installed = package / name
    return installed if installed.is_dir() else package.parents[1] / name


def _starter_files(directory: Path) -> dict[Path, bytes]:
    text = FIRST.replace("NAME", _platform_name(directory))
    if IS_WINDOWS:
        for command, replacement in WITHOUT_SHELL.items():
            text = text.replace(command, replacement)
    return {Path(FILE_NAME): text.encode(), **_schema_file(directory)}


def _platform_name(directory: Path) -> str:
    """A new platform is named after its directory, unless this user already has one of that name."""
    return free_name(plain_name(directory.resolve().name) or "platform", set(map(name_of, known_homes())))


def _schema_file(directory: Path) -> dict[Path, bytes]:
    return {} if (directory / SCHEMA).exists() else {Path(SCHEMA): (packaged("schemas") / SCHEMA).read_bytes()}


def _check_free(directory: Path, files: Iterable[Path]) -> None:
    """Refuse a directory that has a platform.yaml, or one of these files."""
    if directory.exists() and not directory.is_dir():
        raise Conflict(f"cannot write into {directory}: it is a file", hint="specify a directory: hw init DIRECTORY")
    names = dict.fromkeys([*map(Path, FILE_NAMES), *files])
    if existing := [str(directory / name) for name in names if (directory / name).exists()]:
        raise Conflict(
            f"cannot write {first_few(existing, 1)}: the file already exists",
            hint="specify another directory as the last argument",
        )


def _write(directory: Path, files: dict[Path, bytes]) -> None:
    """Write all the files or none."""
    _check_free(directory, files)
    written = []
    try:
        for name, data in files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            with (directory / name).open("xb") as file:
                written.append(directory / name)
                file.write(data)
            sync_tree(directory / name)
    except OSError:
        for path in written:
            path.unlink(missing_ok=True)
        raise


def missing(example: Example) -> list[str]:
    """The command that installs the example's missing dependencies, if any."""
    return _installation(example.connector_extras)


def _installation(needed: Iterable[str]) -> list[str]:
    absent = [extra for extra in needed if not extras.is_available(extra)]
    return [installer.install_command(",".join(absent))] if absent else []


def _list(response: Answer, display: Display) -> list[str]:
    rows = [[example["name"], example["about"], example["needs"]] for example in response["examples"]]
    return [
        *columns(["EXAMPLE", "DESCRIPTION", "REQUIRES"], rows, display),
        "",
        "run `hw init --example NAME` to copy an example",
    ]


def _device_lines(response: Answer, display: Display) -> list[str]:
    readings = response["readings"]
    rows = [
        [_cell(entry["device"]), _cell(entry["field"]), _cell(json_text(entry["value"])), _cell(entry["unit"])]
        for entry in readings[:SHOWN_READINGS_MAX]
    ]
    lines = columns(["DEVICE", "FIELD", "VALUE", "UNIT"], rows, display)
    if len(readings) > len(rows):
        lines.append(f"… and {len(readings) - len(rows):,} more")
    secrets = [f"stored the password as the secret {name}" for name in response["secrets"]]
    return [*lines, "", *secrets, *_summary_lines(response, display, "platform")]


def _cell(text: str) -> str:
    return escape_controls(text if len(text) <= CELL_CHARS_MAX else f"{text[: CELL_CHARS_MAX - 1]}…")


def _summary_lines(response: Answer, _: Display, subject: str = "example") -> list[str]:
    """A summary of the written files, ending with the next command."""
    first, *more = response["files"]
    *missing, up = response["next"]
    also = f" and {len(more)} more files" if len(more) > 1 else f" and {more[0]}" if more else ""
    return [f"wrote {first}{also}", *(f"this {subject} needs a package: {line}" for line in missing), f"next: {up}"]
