"""Builds a virtual environment with another version of Headworks in the platform's home.

It is installed by pip, with the machine's and the user's pip settings, or by uv if there is no pip. Wheels next to a
given wheel are used, so a directory with all of them needs no network. Dependencies get the versions in the new
version's lock. A node that cannot get those must still be updatable, so it falls back to the declared ranges.
A bundle fills the environment itself, and brings its own Python (`bundle_installer.py`).

The directory gets its final name once the version is known. Until then it is locked, like that of a release
(`host/releases/folders.py`). Called by `upgrade.py`.
"""

import re
import shutil
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from headworks.errors import Error, NotFound, Refused
from headworks.foundation import files
from headworks.host.releases.build_commands import BuildContext, BuildLog, run_command
from headworks.host.releases.folders import AppFolder, ReleaseFolder
from headworks.model.releases.releases import OF_PLATFORM
from headworks.nodes.setup_files import BUNDLE_SUFFIX, check_bundle
from headworks.operations.releases.build_account import BuildAccount, build_environment
from headworks.operations.self_update.packages import (
    LOCK_FILE,
    extras_of,
    inspect_python,
    installed,
    link_packages,
    mark_as_owned,
    relocate_scripts,
)

LAST_LINES = 6
VERSION = re.compile(r"[0-9][A-Za-z0-9._+!-]*")
FILES = (".whl", ".tar.gz", ".zip", BUNDLE_SUFFIX)


@dataclass(frozen=True)
class UpdateOptions:
    """Options of the update commands."""

    only_plan: bool = False
    detach: bool = False
    timeout_s: float | None = None
    healthy_for_s: float = 60.0


@dataclass(frozen=True)
class VersionSource:
    """The version to install. `text` is the user's argument; `path` is a bundle, a wheel, an archive or a directory."""

    text: str
    version: str = ""
    path: Path | None = None
    extras: frozenset[str] = frozenset()

    @classmethod
    def read(cls, text: str) -> VersionSource:
        """Parse a version, a path, or an empty string for the latest version; each may end with `[extras]`."""
        name, _, extras_text = text.partition("[")
        extras = frozenset(filter(None, extras_text.rstrip("]").replace(" ", "").split(",")))
        if not name:
            return cls(text, extras=extras)
        if "/" in name or name.endswith(FILES):
            if not Path(name).exists():
                raise NotFound(f"cannot find {name}", hint="specify a Headworks bundle or wheel")
            if name.endswith(BUNDLE_SUFFIX):
                check_bundle(Path(name))
            return cls(text, path=Path(name).absolute(), extras=extras)
        if not VERSION.fullmatch(name):
            raise Refused(
                f"cannot install `{name}`: invalid version",
                hint="specify a version such as 0.7.0, or a path such as ./headworks",
            )
        return cls(text, name, extras=extras)

    @property
    def is_bundle(self) -> bool:
        """Whether the source is a bundle file."""
        return self.path is not None and self.path.suffix == BUNDLE_SUFFIX

    @property
    def wheel_directory(self) -> Path | None:
        """The directory of a wheel, which may also hold its dependencies."""
        return self.path.parent if self.path and self.path.suffix == ".whl" else None

    def requirement(self, extras: Collection[str]) -> str:
        """The requirement specifier for pip."""
        extras_text = f"[{','.join(sorted({*extras, *self.extras}))}]" if extras or self.extras else ""
        if self.path is not None:
            return f"{self.path}{extras_text}"
        return f"{OF_PLATFORM}{extras_text}" + (f"=={self.version}" if self.version else "")


@dataclass
class Environment:
    """A new virtual environment. `name` is both its version and the name of its directory."""

    home: Path
    folder: ReleaseFolder
    name: str = ""
    log: str = field(default="", repr=False)
    warning: str = ""

    @property
    def python(self) -> str:
        """The path of its interpreter."""
        return str(self.folder.path / "bin" / "python")


def make(home: Path, source: VersionSource, running: str, known: Callable[[], Collection[str]]) -> Environment:
    """Build an environment in its final directory. On failure, only its log remains.

    `running` is the interpreter of the current version, and `known` returns the names in use.
    """
    app = AppFolder(home, OF_PLATFORM)
    directory = ReleaseFolder.create(home)
    environment = Environment(home, directory)
    try:
        for path in (app.versions, app.logs):
            path.mkdir(mode=0o755, parents=True, exist_ok=True)
        _install(environment, source, running, app.log_of("install"))
        environment.name = directory.move_to(app, environment.name, known)
        files.sync_tree(directory.path)
    except BaseException as error:
        directory.discard()
        if isinstance(error, OSError):
            message = f"cannot install {source.text or 'Headworks'}: {(error.strerror or str(error)).lower()}"
            raise Error(message, hint="nothing was changed") from error
        raise
    return environment


def _install(environment: Environment, source: VersionSource, running: str, log: Path) -> None:
    log.unlink(missing_ok=True)
    prefix, old = environment.folder.path, inspect_python(running)
    env = build_environment(
        environment.home, prefix, BuildAccount(), {"PIP_USER": "0", "PIP_DISABLE_PIP_VERSION_CHECK": "1"}
    )
    run = _Commands(BuildContext(prefix, env, environment.folder.lock), log, source)
    if source.is_bundle:
        _install_bundle(run, environment, source, running)
        return
    run(old.base, "-I", "-m", "venv", "--without-pip", str(prefix))
    packages = Path(next(path for path in inspect_python(environment.python).packages if path.startswith(str(prefix))))
    known = installed(old.path)
    link_packages(known, prefix, packages)
    if (settings := Path(old.prefix, "pip.conf")).exists() and old.prefix != old.base_prefix:
        shutil.copy(settings, prefix)
    installer = _installer(run, environment.python, packages)
    if source.wheel_directory:
        installer += ["--find-links", str(source.wheel_directory)]
    run(*installer, "--no-deps", source.requirement(()))  # first, because the package contains its lock
    package = installed([str(packages)]).get(OF_PLATFORM)
    if package is None:
        raise Refused(f"cannot use {source.text}: not a Headworks package")
    environment.name = package.version
    command = [*installer, replace(source, version=package.version).requirement(extras_of(known))]
    lock = packages / LOCK_FILE
    if not lock.exists():
        run(*command)
    elif not _install_locked(run, command, lock.relative_to(prefix), try_offline=bool(source.wheel_directory)):
        run(*command)
        environment.warning = (
            f"cannot install the tested dependencies of Headworks {package.version}, "
            f"so other compatible versions are used; see {log}"
        )
    relocate_scripts(prefix)
    mark_as_owned(prefix, source.text)


def _install_bundle(run: _Commands, environment: Environment, source: VersionSource, running: str) -> None:
    options = {
        "prefix": AppFolder(environment.home, OF_PLATFORM).path.absolute(),
        "environment": environment.folder.path.absolute(),
        "replaces": running,
        "extras": ",".join(source.extras),
    }
    run("sh", str(source.path), *(f"--{name}={value}" for name, value in options.items()))
    environment.name = installed(inspect_python(environment.python).path)[OF_PLATFORM].version


def _installer(run: _Commands, python: str, packages: Path) -> list[str]:
    """The command that installs into the new environment. Adds pip if neither pip nor uv is available."""
    if not (packages / "pip").exists():
        if uv := shutil.which("uv"):
            return [uv, "pip", "install", "--python", python]
        run(python, "-I", "-m", "ensurepip")
    return [python, "-I", "-m", "pip", "install", "--no-input"]


def _install_locked(run: _Commands, command: list[str], lock: Path, *, try_offline: bool) -> bool:
    """Return whether the locked versions were installed. `lock` is relative, because uv splits it at spaces.

    Even if it has the wheels, pip would wait for an unreachable index once per package. `try_offline` avoids that.
    """
    locked = [*command, "--constraint", str(lock)]
    attempts = [[*locked, "--no-index"], locked] if try_offline else [locked]
    for attempt in attempts:
        with suppress(Error):
            run(*attempt)
            return True
    return False


class _Commands:
    """Runs commands and logs their output."""

    def __init__(self, context: BuildContext, log: Path, source: VersionSource) -> None:
        self._context, self._log, self._source = context, log, source

    def __call__(self, *words: str) -> None:
        lines, log = list[str](), BuildLog(self._log)

        def show(line: str) -> None:
            lines.append(line)
            del lines[:-LAST_LINES]
            log.write(line)

        try:
            show(f"$ {' '.join(words)}")
            run_command(words, self._context, show)
        except Error as error:
            output = "\n".join(line for line in lines if line.strip() and not line.startswith("$ "))
            subject = self._source.text or "the newest version of Headworks"
            hint = f"{output or error.message}\nnothing was changed; the full log is in {self._log}"
            raise Error(f"cannot install {subject}", hint=hint, **error.detail) from None
        finally:
            log.close()
