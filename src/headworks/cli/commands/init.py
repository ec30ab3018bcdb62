"""`hw init`: writes a starter platform.yaml, or copies an example.

The examples and the JSON Schema are in the directories `examples` and `schemas`, at the root of a clone or inside the
installed package (see `pyproject.toml`).

Read next: `examples/station/README.md`, the most complete example.
"""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

import click

import headworks
from headworks import extras
from headworks.cli.context import CliContext
from headworks.cli.options import format_options
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.find_home import known_homes, name_of
from headworks.config.reading.locate import FILE_NAME, FILE_NAMES
from headworks.errors import Conflict
from headworks.foundation.files import sync_tree
from headworks.native import IS_WINDOWS
from headworks.native.paths import quote

SCHEMA = "platform.schema.json"
FIRST = f"""\
# yaml-language-server: $schema={SCHEMA}
# After editing this file, preview the changes with `hw plan` and apply them with `hw apply`.
# `hw explain services` describes the keys.

version: 2                  # file format version
platform: NAME
shared_topics: []           # topics that other users of this machine may read and write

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


EXAMPLES = {  # scripts rely on the units and topics of a released example, so a redesign needs a new name
    "plant": Example(
        "Modbus devices with history, an alarm and a dashboard",
        "connector extras",
        connector_extras=("modbus", "query"),
        directory="station",
    ),
    "station": Example(
        "polling, recording and monitoring a PLC", "pymodbus", connector_extras=("modbus",), directory="classic-station"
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


@click.command()
@click.argument("directory", required=False, type=click.Path(path_type=Path))
@click.option("--example", metavar="NAME", type=click.Choice(list(EXAMPLES)), help="Copy this example instead.")
@click.option("--list", "listing", is_flag=True, help="List the examples.")
@format_options
@click.pass_obj
def init(cli: CliContext, directory: Path | None, example: str | None, listing: bool) -> None:
    """Create a platform.yaml, or copy an example.

    DIRECTORY defaults to the current directory, or with --example to a new directory named after the example. Existing
    files are never overwritten.

    \b
    hw init shop
    hw init --example plant
    """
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


def packaged(name: str) -> Path:
    """The path of the `examples` or `schemas` directory."""
    package = Path(headworks.__file__).parent
    installed = package / name
    return installed if installed.is_dir() else package.parents[1] / name


def _starter_files(directory: Path) -> dict[Path, bytes]:
    """The files of a new platform. It is named after the directory, unless this user already has one of that name."""
    from headworks.config.importers.merging import free_name, plain_name

    name = free_name(plain_name(directory.resolve().name) or "platform", set(map(name_of, known_homes())))
    text = FIRST.replace("NAME", name)
    if IS_WINDOWS:
        for command, replacement in WITHOUT_SHELL.items():
            text = text.replace(command, replacement)
    files = {Path(FILE_NAME): text.encode()}
    if not (directory / SCHEMA).exists():
        files[Path(SCHEMA)] = (packaged("schemas") / SCHEMA).read_bytes()
    return files


def _write(directory: Path, files: dict[Path, bytes]) -> None:
    """Write all the files or none."""
    if directory.exists() and not directory.is_dir():
        raise Conflict(f"cannot write into {directory}: it is a file", hint="specify a directory: hw init DIRECTORY")
    names = dict.fromkeys([*map(Path, FILE_NAMES), *files])
    if existing := [str(directory / name) for name in names if (directory / name).exists()]:
        more = f" and {len(existing) - 1} more" if len(existing) > 1 else ""
        raise Conflict(
            f"cannot write {existing[0]}{more}: the file already exists",
            hint="specify another directory as the last argument",
        )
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
    absent = [extra for extra in example.connector_extras if not extras.is_available(extra)]
    return [extras.install_command(",".join(absent))] if absent else []


def _list(response: Answer, display: Display) -> list[str]:
    rows = [[example["name"], example["about"], example["needs"]] for example in response["examples"]]
    return [
        *columns(["EXAMPLE", "DESCRIPTION", "REQUIRES"], rows, display),
        "",
        "run `hw init --example NAME` to copy an example",
    ]


def _summary_lines(response: Answer, _: Display) -> list[str]:
    """A summary of the written files, ending with the next command."""
    first, *more = response["files"]
    *missing, up = response["next"]
    also = f" and {len(more)} more files" if len(more) > 1 else f" and {more[0]}" if more else ""
    return [f"wrote {first}{also}", *(f"this example needs a package: {line}" for line in missing), f"next: {up}"]
