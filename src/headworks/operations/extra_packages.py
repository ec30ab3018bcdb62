"""Installs missing extras into the environments that Headworks owns (`installer.owned_environment`).

After `hw self-update`, a platform runs in another environment than the command, and both get the extra.
"""

import importlib
import os
import shutil
import subprocess
import sys
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from headworks import extras
from headworks.client import Client
from headworks.client.store_file import stored_units
from headworks.config.needed_extras import TOLERATED, platform_extras, unit_extras
from headworks.config.outbound import outbound_variables
from headworks.errors import Error, Refused
from headworks.foundation import installer
from headworks.foundation.file_locks import locked
from headworks.foundation.files import sync_file_system
from headworks.home import Layout
from headworks.host import launcher
from headworks.operations.applied_spec import applied_spec
from headworks.operations.listener import Reporter

INSTALL_S_MAX = 1800.0
OUTPUT_LINES = 4
_FIND_MISSING = """
import sys
from importlib.util import find_spec
print(*(name for name in sys.argv[1:] if not (find_spec(name.partition(".")[0]) and find_spec(name))))
"""


def install_extras(report: Reporter, home: Path, needed: Collection[str]) -> None:
    """Raises Refused if an installation fails, except that of `TOLERATED` extras from an index. Idempotent."""
    _install_for(report, home, needed, (_platform_python(home), sys.executable))


def _install_for(report: Reporter, home: Path, needed: Collection[str], interpreters: Collection[str]) -> None:
    pythons = {_prefix(python): python for python in interpreters}
    for prefix, python in pythons.items() if needed else ():
        environment = installer.owned_environment(prefix)
        if environment is None or not _incomplete(python, needed):
            continue
        with locked(Path(prefix)):
            missing = _incomplete(python, needed)  # a concurrent command may have installed them
            try:
                if missing:
                    report(f"installing the {_phrase(missing)}" + (f" into {prefix}" if len(pythons) > 1 else ""))
                    _install(python, environment, missing, home)
            except Error as error:
                if environment.has_wheels or not TOLERATED.issuperset(missing):
                    raise
                report(f"{error.message}\n{error.hint}", "yellow")


def require_extras(report: Reporter, home: Path, needed: Collection[str], python: str) -> None:
    """Refuse an update to an interpreter that lacks one of these extras and cannot get it."""
    needed = [extra for extra in needed if not extras.is_installed_for_units(extra, home)]
    _install_for(report, home, needed, [python])
    if missing := _missing(python, needed):
        message = (
            f"cannot switch versions: the configuration needs the {_phrase(missing)}, which {_prefix(python)} lacks"
        )
        hint = f"run `{installer.install_command(','.join(missing), python)}`, and repeat this command"
        raise Refused(message, hint=hint, code="missing_package")


def applied_extras(home: Path) -> set[str]:
    """The extras of the applied configuration; without a system process, only those of its units."""
    try:
        return platform_extras(applied_spec(Client(home).at_once()))
    except Error:
        return unit_extras(stored_units(home))


def _platform_python(home: Path) -> str:
    directory = str((home / Layout.PLATFORM_VERSIONS).absolute())
    with suppress(OSError, ValueError, KeyError):
        python: str = os.path.join(directory, launcher.current(launcher.read(directory))["python"])
        if os.path.exists(python):
            return python
    return sys.executable


def _prefix(python: str) -> str:
    return os.path.realpath(Path(python).parents[1])


def _missing(python: str, needed: Collection[str]) -> list[str]:
    if python == sys.executable:
        importlib.invalidate_caches()
        return sorted(extra for extra in needed if not extras.is_installed(extra))
    modules = [module for extra in needed for module in extras.modules_of(extra)]
    done = subprocess.run([python, "-I", "-c", _FIND_MISSING, *modules], capture_output=True, text=True, check=False)
    absent = set(modules if done.returncode else done.stdout.split())
    return sorted(extra for extra in needed if absent.intersection(extras.modules_of(extra)))


def _incomplete(python: str, needed: Collection[str]) -> list[str]:
    """An interrupted installation can leave a part of a package."""
    interrupted = (extra for extra in needed if Path(_prefix(python), f"installing-{extra}").exists())
    return sorted({*_missing(python, needed), *interrupted})


def _install(python: str, environment: installer.OwnedEnvironment, missing: Collection[str], home: Path) -> None:
    """scripts/environment reads the files `installed-EXTRA` when it rebuilds the environment of a clone."""
    prefix, names = Path(_prefix(python)), ",".join(missing)
    command = [python, "-I", "-m", "pip", "install", "--quiet", "--no-input", "--disable-pip-version-check"]
    command += [*environment.pip_options, *installer.requirements(names)]
    env = {**os.environ, **outbound_variables(home, os.environ), "PIP_USER": "0"}
    for extra in missing:
        (prefix / f"installing-{extra}").touch()
    if not any(prefix.glob("lib/*/site-packages/pip")):  # uv has filled the environment
        subprocess.run([python, "-I", "-m", "ensurepip"], capture_output=True, check=False)
    before = set(prefix.glob("lib/*/site-packages/*"))
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", env=env, cwd="/",
            umask=0o022, timeout=INSTALL_S_MAX, check=False,
        )  # fmt: skip
        has_failed, output = bool(done.returncode or _missing(python, missing)), done.stderr.splitlines()
    except subprocess.TimeoutExpired:
        has_failed, output = True, ["pip did not finish within 30 minutes"]
    if has_failed:
        _remove_additions(prefix, before)
        hint = "\n".join([*output[-OUTPUT_LINES:], f"to retry by hand: {installer.install_command(names, python)}"])
        raise Refused(f"cannot install the {_phrase(missing)}", hint=hint, code="missing_package")
    sync_file_system(prefix)
    for extra in missing:
        (prefix / f"installing-{extra}").replace(prefix / f"installed-{extra}")


def _remove_additions(prefix: Path, before: set[Path]) -> None:
    """A partial package looks installed, and may fill the disk. If pip has replaced a package, everything stays."""
    after = set(prefix.glob("lib/*/site-packages/*"))
    for path in after - before if before <= after else ():
        if path.is_dir():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink()


def _phrase(names: Collection[str]) -> str:
    return f"extra{'s' if len(names) > 1 else ''} {', '.join(f'`{name}`' for name in names)}"
