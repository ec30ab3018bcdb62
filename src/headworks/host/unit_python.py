"""The Python and the commands for units, separate from the environment of Headworks.

    runtime/python/first/    first in PATH: `python`, `hw`, `headworks`
    runtime/python/bin/      last in PATH: `python3` and `pip` if the machine has none, and commands of our packages
    runtime/python/modules/  PYTHONPATH: `headworks` for every other Python (`import_shim.py`)
    runtime/python/build/    last in the PATH of builds: `python` and `python3`, without the packages of Headworks

`python` is a virtual environment that sees the packages of Headworks. Packages that a unit installs with `python -m
pip` go there, so they cannot break `hw`. The PATH that the platform was started with lies between `first` and
`bin`, so `python3` and `pip` are the user's own.

This applies only to an environment created for Headworks alone: by `./hw`, pipx or uv, or a virtual environment in
which only Headworks was installed by name and whose `python3` is not the one of the user's shell. Otherwise units get
the user's environment, and only `modules`. So do units on Windows, which lacks symbolic links.

Used by `system/assemble.py`. Rationale: docs/contributors/decisions/units.md.
"""

import json
import os
import shlex
import shutil
import site
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

import headworks
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.boot_process import system_argv
from headworks.host.platform_versions import environment, versions_of
from headworks.host.process_log import log
from headworks.native import IS_WINDOWS

PROVIDED_COMMANDS = ("hw", "headworks")
OLDEST = (3, 15)  # the oldest Python that can import `headworks`
MADE_BY_UPGRADE = "headworks-upgrade"  # marks environments that `hw self-update` created
MADE_FOR_US = ("installed-modbus", "pipx_metadata.json", "uv-receipt.toml", MADE_BY_UPGRADE)  # by ./hw, pipx, uv
# Packages that may be explicitly installed in a private environment. `hw init --example station` needs pymodbus, and a
# Kafka cluster needs confluent-kafka.
ANY_ENVIRONMENT = {"confluent_kafka", "headworks", "pip", "pymodbus", "setuptools", "wheel"}
_WRAPPER_HEADER = "#!/bin/sh\n# by Headworks, for units\n"


class Folders(Struct, frozen=True):
    """The directories that units get before and after the user's PATH, and their PYTHONPATH."""

    first: str
    last: str = ""
    modules: str = ""


def is_private() -> bool:
    """Whether the environment of this process was created for Headworks alone."""
    return is_made_for_us(sys.prefix, sys.base_prefix, site.getsitepackages([sys.prefix]), os.environ.get("PATH", ""))


def is_made_for_us(prefix: str, base_prefix: str, packages: list[str], path: str) -> bool:
    """Whether an environment was created for Headworks alone. `path`: the PATH of the user who started the platform."""
    if prefix == base_prefix:
        return False
    if any(os.path.exists(f"{prefix}/{name}") for name in MADE_FOR_US):
        return True
    return not _is_in_use(prefix, path) and _holds_only_headworks(packages)


def _is_in_use(environment: str, path: str) -> bool:
    """Whether the user has activated this environment, so that their PATH resolves to its Python."""
    python = shutil.which("python3", path=path)
    return python is not None and os.path.dirname(python) == f"{environment}/bin"


def _holds_only_headworks(packages: list[str]) -> bool:
    """Whether only Headworks and its companions were installed explicitly, as marked by a REQUESTED file."""
    requested = {
        file.parent.name.partition("-")[0].lower()
        for directory in packages
        for file in Path(directory).glob("*.dist-info/REQUESTED")
    }
    return "headworks" in requested and requested <= ANY_ENVIRONMENT


def prepare(home: Path) -> Folders:
    """Create or update the directories, since the version or location of Headworks may have changed."""
    own_bin, directory = os.path.dirname(sys.executable), home / Layout.UNIT_PYTHON
    if IS_WINDOWS or not is_private():
        return _share_environment(home, sys.executable)
    versions = versions_of(home)
    if versions is not None and os.path.exists(f"{versions.units}/python"):
        return _share_environment(home, f"{versions.units}/python")  # it held Headworks before `hw self-update`
    try:
        for path, text in (*_environment_files(directory), *_shim_files(home, f"{directory}/first/python")):
            _write(directory / path, text)
        base = getattr(sys, "_base_executable", None) or sys.executable
        for path in ("first/python", "bin/python", "bin/python3"):
            _link(directory / path, base)
        for name in PROVIDED_COMMANDS:
            _link(directory / "first" / name, f"{own_bin}/{name}")
        _write_wrappers(directory / "bin", _commands(directory, Path(own_bin)))
    except OSError as problem:  # probably a full disk; retried at the next start
        log(f"cannot create {directory}: {problem.strerror}")
        if not (directory / "first/python").exists():
            return Folders(own_bin)
    return Folders(f"{directory}/first", f"{directory}/bin", f"{directory}/modules")


def prepare_for_builds(home: Path) -> str:
    """Return a directory whose `python` and `python3` run the platform's base interpreter.

    They are scripts, because a virtual environment would refer to a link, whose target changes with updates.
    """
    directory = home.absolute() / Layout.UNIT_PYTHON / "build"
    python = _platform_python(home)
    while python.is_symlink():  # not `resolve`: a bundle's Python is stable only through the link to its directory
        python = python.parent / python.readlink()
    script = f'{_WRAPPER_HEADER}exec {shlex.quote(str(python))} "$@"\n'
    with suppress(OSError):  # most builds do not need it, and the others report the missing program
        directory.mkdir(mode=0o755, parents=True, exist_ok=True)
        _write_wrappers(directory, ((name, script) for name in ("python", "python3")))
    return str(directory)


def _platform_python(home: Path) -> Path:
    """The interpreter of the system process, or else that of this command."""
    versions = versions_of(home)
    python = Path(sys.executable)
    if versions is not None and (current := versions.get(versions.current)) is not None:
        python = home.absolute() / Layout.PLATFORM_VERSIONS / current.python
    else:
        with suppress(OSError, ValueError, LookupError, TypeError):  # the platform has never started
            python = Path(system_argv(home)[0])
    return python if os.path.exists(python) else Path(sys.executable)


def _share_environment(home: Path, python: str) -> Folders:
    """Give units the environment of this interpreter."""
    directory = home / Layout.UNIT_PYTHON
    with suppress(OSError):
        for path, text in _shim_files(home, python):
            _write(directory / path, text)
        return Folders(os.path.dirname(python), modules=f"{directory}/modules")
    return Folders(os.path.dirname(python))


def _retained_packages(home: Path) -> dict[str, list[str]]:
    """The package directories of accepted Headworks versions, newest first, by a name such as `python3.11`."""
    versions = versions_of(home)
    retained: dict[str, list[str]] = {}
    for version in reversed(versions.versions if versions is not None else ()):
        if version.state == "good":
            for packages in environment(home, version).glob("lib/python*/site-packages"):
                retained.setdefault(packages.parent.name, []).append(str(packages))
    return retained


def _environment_files(directory: Path) -> Iterator[tuple[str, str]]:
    """The files of a virtual environment that can import the packages of Headworks."""
    version, packages = sys.version_info, site.getsitepackages()
    base = os.path.dirname(getattr(sys, "_base_executable", None) or sys.executable)
    full = ".".join(map(str, version[:3]))
    yield "pyvenv.cfg", f"home = {base}\ninclude-system-site-packages = false\nversion = {full}\n"
    pth = "".join(f"import site; site.addsitedir({path!r})\n" for path in packages)
    yield f"lib/python{version[0]}.{version[1]}/site-packages/headworks-packages.pth", pth


def _shim_files(home: Path, python: str) -> Iterator[tuple[str, str]]:
    """The files that make `headworks` importable in any other Python. `python` has its dependencies."""
    version, packages = sys.version_info, site.getsitepackages()
    yield "modules/headworks/__init__.py", Path(__file__).with_name("import_shim.py").read_text()
    source = str(Path(headworks.__file__).parent.parent)
    location = {"python": python, "source": source, "packages": packages, "retained": _retained_packages(home)}
    versions = {"version": version[:2], "oldest": OLDEST}
    yield "modules/headworks/place.json", json.dumps({**location, **versions})


def _commands(directory: Path, own_bin: Path) -> Iterator[tuple[str, str]]:
    """Wrapper scripts for commands that the machine may lack."""
    for name in ("pip", "pip3"):
        yield name, f'{_WRAPPER_HEADER}exec "{directory}/bin/python" -m pip "$@"\n'
    for program in own_bin.iterdir():
        is_standard = program.name.lower().startswith(("python", "pip", "activate"))
        if not is_standard and program.name not in PROVIDED_COMMANDS and os.access(program, os.X_OK):
            yield program.name, f'{_WRAPPER_HEADER}exec "{program}" "$@"\n'


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    if not path.exists() or path.read_bytes() != text.encode():
        files.replace(path, text.encode(), durable=False, mode=0o644)  # compared at every start


def _link(path: Path, target: str) -> None:
    path.parent.mkdir(mode=0o755, parents=True, exist_ok=True)
    if not path.is_symlink() or os.readlink(path) != target:
        files.link(path, target)


def _write_wrappers(directory: Path, commands: Iterator[tuple[str, str]]) -> None:
    """Write the wrappers, without overwriting commands that a unit has installed."""
    existing = set(os.listdir(directory))
    for name, text in commands:
        path, new = directory / name, text.encode()
        old = path.read_bytes() if name in existing and path.exists() else _WRAPPER_HEADER.encode()
        if old != new and (not old or old.startswith(_WRAPPER_HEADER.encode())):  # empty after a power cut
            files.replace(path, new, durable=False, mode=0o755)
