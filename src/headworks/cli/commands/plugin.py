"""`hw plugin`: the packages with plugins that a platform has. None of this needs the platform to run.

Read next: `headworks/plugins.py`.
"""

from __future__ import annotations

import os
import shutil
import sys
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

import click

from headworks import plugins
from headworks.cli.context import CliContext
from headworks.cli.options import answer_options
from headworks.cli.text import Display, columns
from headworks.client import Answer, find_home, name_of
from headworks.errors import Conflict, Error, NotFound, Refused
from headworks.home import Layout
from headworks.host.releases.build_commands import BuildPlace, run_command
from headworks.host.releases.folders import ReleaseFolder, lock_of, remove_interrupted
from headworks.names import short, unit_of

DIGEST_DIGITS = 10
LAST_LINES = 6
FAILING = ("backoff", "retrying", "failed")
UNCHANGED = "the plugins of the platform are unchanged"


@click.group()
def plugin() -> None:
    """Install, list and remove plugins for stages."""


@plugin.command("ls")
@answer_options
@click.pass_obj
def list_plugins(cli: CliContext) -> None:
    """List the plugins, with version and digest."""
    _show(cli, plugins.installed(cli.home))


@plugin.command("add")
@click.argument("package")
@answer_options
@click.pass_obj
def add_plugin(cli: CliContext, package: str) -> None:
    """Install a package with plugins, or another version of it.

    PACKAGE is what pip takes: a wheel, a folder, or NAME==VERSION. Stages that use it get the new version with their
    next records; those that wait for it start at once.
    """
    home = cli.home.absolute()
    if not (home / Layout.RUNTIME).is_dir():
        raise NotFound(f"cannot add a plugin: there is no platform in {home}", hint="`hw up FOLDER` creates it")
    new = ReleaseFolder.create(home)
    try:
        remove_interrupted(home)
        _install(new, package)
        name = _checked(home, new.path, package)
        place = home / Layout.PLUGINS / name
        place.parent.mkdir(mode=0o755, exist_ok=True)
        _remove(place)
        new.rename_to(place)
    except BaseException:
        new.discard()
        raise
    new.complete()
    added = plugins.plugins_in(place, name)
    _show(cli, added)
    with suppress(Error):  # the package is installed, and the stages try again by themselves
        _restart_waiting(cli, {one.name for one in added})


def _restart_waiting(cli: CliContext, names: set[str]) -> None:
    """Stages that have failed without these plugins would wait up to a minute for their next try."""
    if not find_home.is_running(cli.home):
        return
    client = cli.client().at_once()
    units = (client.config(everything=True)["spec"] or {}).get("units", {})
    users = {name for name, one in units.items() if (one.get("stage") or {}).get("plugin") in names}
    failing = [name_of(one) for one in client.units()["units"] if one["found"] in FAILING and one["wanted"] == "up"]
    if waiting := [name for name in failing if unit_of(name) in users]:
        client.ask("restart", waiting)
        cli.message(f"starting {', '.join(map(short, waiting))}")


@plugin.command("remove")
@click.argument("name", metavar="PLUGIN|PACKAGE")
@answer_options
@click.pass_obj
def remove_plugin(cli: CliContext, name: str) -> None:
    """Remove a package with all its plugins.

    Stages that use one of them say so, and their records wait. All other units run on.
    """
    known, place = plugins.installed(cli.home), cli.home / Layout.PLUGINS / plugins.package_name(name)
    if "/" in name or not name or not place.is_dir():
        place = plugins.find(cli.home, name).folder
    answer = listed([one for one in known if one.folder == place])
    _remove(place)
    cli.show(answer, lambda shown, _: [f"removed {place.name}: {', '.join(_names(shown)) or 'no plugins'}"], _names)


def _install(folder: ReleaseFolder, package: str) -> None:
    """With pip, or else uv, and their settings on this machine. Then another process imports the plugins."""
    if find_spec("pip") is not None:
        installer = [sys.executable, "-I", "-m", "pip", "install", "--no-input", "--disable-pip-version-check"]
    elif uv := shutil.which("uv"):
        installer = [uv, "pip", "install", "--python", sys.executable]
    else:
        raise NotFound(f"cannot install {package}: there is neither pip nor uv", hint=f"{sys.executable} -m ensurepip")
    beside = ["--find-links", os.path.dirname(package) or "."] if package.endswith(".whl") else []
    source = os.path.abspath(package) if os.path.exists(package) else package
    place = BuildPlace(Path.cwd(), {"PATH": os.defpath, **os.environ, "PIP_USER": "0"}, folder.lock)
    for command in (
        [*installer, "--quiet", "--target", str(folder.path), *beside, "--", source],
        [sys.executable, "-I", "-B", "-m", "headworks.stage.plugin", str(folder.path)],
    ):
        lines: list[str] = []
        try:
            run_command(command, place, lines.append)
        except Error as error:
            said = "\n".join([line for line in lines if line.strip()][-LAST_LINES:]) or error.message
            raise Error(f"cannot install {package}", hint=f"{said}\n{UNCHANGED}") from None


def _checked(home: Path, folder: Path, given: str) -> str:
    """The name of the package that was asked for. Raises Refused or Conflict unless the platform can use it."""
    asked = {plugins.package_name(one.parent.name.partition("-")[0]) for one in folder.glob("*.dist-info/REQUESTED")}
    found = [one for one in plugins.plugins_in(folder) if one.package in asked]
    if not found:
        hint = f'its pyproject.toml needs [project.entry-points."{plugins.GROUP}"]; {UNCHANGED}'
        raise Refused(f"cannot install {given}: it has no plugins", hint=hint)
    for other in plugins.installed(home):
        if any(one.name == other.name and one.package != other.package for one in found):
            told = f"cannot install {given}: {other.package} has a plugin `{other.name}` already"
            raise Conflict(told, hint=f"`hw plugin remove {other.package}` makes room for it")
    return found[0].package


def _remove(place: Path) -> None:
    if (lock := lock_of(place)) is not None:
        ReleaseFolder(place, lock).discard()
    elif place.exists():
        raise Conflict(f"cannot change {place.name}: another `hw plugin` does that now", hint="try again")


def listed(found: list[plugins.InstalledPlugin]) -> Answer:
    """`hw.plugins/1`."""
    shown = [{**one._asdict(), "folder": str(one.folder), "digest": plugins.digest_of(one)} for one in found]
    return {"schema": "hw.plugins/1", "plugins": shown}


def _names(answer: Answer) -> list[str]:
    return [one["name"] for one in answer["plugins"]]


def _show(cli: CliContext, found: list[plugins.InstalledPlugin]) -> None:
    cli.show(listed(found), plugin_table, _names)


def plugin_table(answer: Answer, display: Display) -> list[str]:
    """`hw.plugins/1` as a table."""
    rows = [[one["name"], one["package"], one["version"], one["digest"][:DIGEST_DIGITS]] for one in answer["plugins"]]
    return columns(["PLUGIN", "PACKAGE", "VERSION", "DIGEST"], rows, display) if rows else ["no plugins"]
