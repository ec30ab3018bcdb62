"""Installs and removes plugin packages, for `hw plugin`. Read next: `headworks/plugins.py`."""

import os
import shutil
import sys
import tempfile
import zipfile
from collections.abc import Iterable, Mapping
from importlib.util import find_spec
from pathlib import Path

import headworks
from headworks import plugins
from headworks.client import Client, find_home, name_of
from headworks.config.building.driver_checks import driver_objections
from headworks.config.outbound import outbound_variables
from headworks.connector_api.registry import driver_plugin_of
from headworks.errors import Conflict, Error, NotFound, Refused
from headworks.foundation.files import sync, sync_tree
from headworks.home import Layout
from headworks.host.releases.build_commands import BuildContext, run_command
from headworks.host.releases.folders import ReleaseFolder, lock_of, remove_interrupted
from headworks.names import short, unit_of
from headworks.operations.applied_spec import applied_spec
from headworks.operations.listener import Reporter

DIGEST_DIGITS = 10
LAST_LINES = 6
FAILING = ("backoff", "retrying", "failed")
OWN_PACKAGE = "headworks"
PYTHON = (sys.executable, "-E", "-P")  # `-I` would hide what `pip install --user` has installed
UNCHANGED = "the installed plugins are unchanged"


def add_package(home: Path, package: str) -> list[plugins.InstalledPlugin]:
    """Install or replace a package once all its plugins have loaded, and return them."""
    if not (home / Layout.RUNTIME).is_dir():
        raise NotFound(f"cannot add a plugin: no platform exists in {home}", hint="create one with `hw up DIRECTORY`")
    new = ReleaseFolder.create(home)
    try:
        remove_interrupted(home)
        _install(home, new, package)
        name = _validate_package(home, new.path, package)
        _run([*PYTHON, "-B", "-m", "headworks.stage.plugin_loading", str(new.path), name], new, package)
        destination = home / Layout.PLUGINS / name
        destination.parent.mkdir(mode=0o755, exist_ok=True)
        sync_tree(new.path)  # before the previous version is removed
        remove_package(destination)
        new.rename_to(destination)
        sync_tree(destination)  # a rename to another disk makes a copy
    except BaseException:
        new.discard()
        raise
    new.complete()
    return plugins.plugins_in(destination, name)


def restart_waiting(report: Reporter, client: Client, names: set[str]) -> None:
    """Restart the stages that failed for lack of these plugins, instead of waiting out up to a minute of backoff."""
    if not find_home.is_running(client.home):
        return
    units = (client.config(everything=True)["spec"] or {}).get("units", {})
    stages = {name: unit["stage"] for name, unit in units.items() if unit.get("stage")}
    users = {name for name, stage in stages.items() if names & {stage.get("plugin"), driver_plugin_of(stage["source"])}}
    failing = [name_of(unit) for unit in client.units()["units"] if unit["found"] in FAILING and unit["wanted"] == "up"]
    if waiting := [name for name in failing if unit_of(name) in users]:
        client.ask("restart", waiting)
        report(f"starting {', '.join(map(short, waiting))}")


def report_rejected_stages(report: Reporter, client: Client, added: Iterable[plugins.InstalledPlugin]) -> None:
    """Refusing the driver instead would leave no order in which to change it together with its options."""
    drivers = [plugin.name for plugin in added if plugin.kind == plugins.DRIVER]
    units = applied_spec(client).units if drivers else {}
    stages = {short(name): unit.stage for name, unit in units.items() if unit.stage}
    for driver in drivers:
        users = {name: stage for name, stage in stages.items() if driver_plugin_of(stage.source) == driver}
        objections = driver_objections(str(client.home), driver, list(users.values())) if users else []
        for name, objection in zip(users, objections, strict=True):
            if objection:
                report(f"the driver `{driver}` rejects {name}: {objection}")
                report(f"correct {name} and apply it; until then it cannot restart, and keeps its previous driver")


def _install(home: Path, directory: ReleaseFolder, package: str) -> None:
    """Install the package with pip, or else uv, using their configuration on this machine."""
    if find_spec("pip") is not None:
        installer = [*PYTHON, "-m", "pip", "install", "--no-input", "--disable-pip-version-check"]
    elif uv := shutil.which("uv"):
        installer = [uv, "pip", "install", "--python", sys.executable]
    else:
        raise NotFound(
            f"cannot install {package}: neither pip nor uv is available", hint=f"{sys.executable} -m ensurepip"
        )
    file, bracket, extras = (package, "", "") if os.path.exists(package) else package.partition("[")
    is_local = os.path.exists(file)
    find_links = ["--find-links", os.path.dirname(file) or "."] if is_local and file.endswith(".whl") else []
    source = os.path.abspath(file) + bracket + extras if is_local else package
    with tempfile.TemporaryDirectory() as scratch:
        constraint = ["--constraint", str(_own_constraint(Path(scratch)))]
        _run(
            [*installer, "--quiet", "--target", str(directory.path), *constraint, *find_links, "--", source],
            directory,
            package,
            outbound_variables(home, os.environ),
        )
    for dist_info in directory.path.glob(f"{OWN_PACKAGE}-*.dist-info"):
        shutil.rmtree(dist_info)


def _own_constraint(directory: Path) -> Path:
    """Write a constraints file that satisfies a dependency on Headworks with an empty wheel of this version.

    With `--target`, installers ignore installed packages and would look for Headworks on an index.
    """
    name = f"{OWN_PACKAGE}-{headworks.__version__}"
    files = {
        "METADATA": f"Metadata-Version: 2.1\nName: {OWN_PACKAGE}\nVersion: {headworks.__version__}\n",
        "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "RECORD": "".join(f"{name}.dist-info/{file},,\n" for file in ("METADATA", "WHEEL", "RECORD")),
    }
    wheel, constraint = directory / f"{name}-py3-none-any.whl", directory / "constraints.txt"
    with zipfile.ZipFile(wheel, "w") as archive:
        for file, text in files.items():
            archive.writestr(f"{name}.dist-info/{file}", text)
    constraint.write_text(f"{OWN_PACKAGE} @ {wheel.as_uri()}\n")
    return constraint


def _run(command: list[str], directory: ReleaseFolder, package: str, variables: Mapping[str, str] = {}) -> None:
    context = BuildContext(Path.cwd(), {"PATH": os.defpath, **os.environ, **variables, "PIP_USER": "0"}, directory.lock)
    lines: list[str] = []
    try:
        run_command(command, context, lines.append)
    except Error as error:
        output = "\n".join([line for line in lines if line.strip()][-LAST_LINES:]) or error.message
        raise Error(f"cannot install {package}", hint=f"{output}\n{UNCHANGED}") from None


def _validate_package(home: Path, directory: Path, requirement: str) -> str:
    """Return the name of the requested package. Raises Refused or Conflict if the platform cannot use it."""
    provided = plugins.plugins_in(directory, name) if (name := plugins.asked_for(directory, requirement)) else []
    if not provided:
        sections = " or ".join(f'[project.entry-points."{group}"]' for group in plugins.GROUPS.values())
        hint = f"its pyproject.toml needs {sections}; {UNCHANGED}"
        raise Refused(f"cannot install {requirement}: it has no plugins", hint=hint)
    for other in plugins.installed(home):
        if any(entry.name == other.name and entry.package != other.package for entry in provided):
            message = f"cannot install {requirement}: {other.package} already provides the plugin `{other.name}`"
            raise Conflict(message, hint=f"run `hw plugin rm {other.package}` first")
    return provided[0].package


def remove_package(directory: Path) -> None:
    if (lock := lock_of(directory)) is not None:
        ReleaseFolder(directory, lock).discard()
        sync(directory.parent)
    elif directory.exists():
        raise Conflict(f"cannot change {directory.name}: another `hw plugin` command is in progress", hint="try again")
