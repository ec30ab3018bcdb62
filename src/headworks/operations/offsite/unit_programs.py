"""Finds the program of each unit in a restored copy, for a drill. Read next: `drill.py`."""

import os
import sys
from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from headworks.config.reading.applied_from import applied_from
from headworks.errors import Error, NotFound
from headworks.home import Layout
from headworks.model.recipes.bindings import provisions_of
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.names import short
from headworks.operations.backup.config_files import CONFIG
from headworks.operations.backup.platform_directory import DIRECTORY
from headworks.operations.backup.writing import stored_state
from headworks.operations.offsite.sandbox import PROGRAMS
from headworks.system.runs import spawn_request
from headworks.system.runs.data_hooks import published_installation

LINKS_MAX = 40


def external_programs(home: Path, copy: Path) -> dict[str, str]:
    """The programs that a new machine must provide, by unit. Raises NotFound if the copy lacks any other.

    Headworks installs the programs of recipes and built-in stages, and pulls images.
    """
    platform, places = stored_state(copy).spec, _Places(home, copy)
    assert platform is not None
    external = {}
    provisioned = {name for provision in provisions_of(platform.units).values() for name in provision.units}
    for spec in platform.units.values():
        if spec.container is not None or spec.provides is not None or spec.full_name in provisioned:
            continue
        if not spec.instance_names():
            continue
        program = _program_of(home, platform, spec)
        path = places.resolve(program) if os.path.isabs(program) else None
        if path is None:
            hint = "keep it beside platform.yaml or in a `${data_dir}`, and do not exclude it"
            raise NotFound(f"the backup lacks {program}, the program of {short(spec.full_name)}", hint=hint)
        if not path.is_relative_to(copy.resolve()) and not places.is_reinstalled(program):
            external[spec.full_name] = str(path)
    return external


def _program_of(home: Path, platform: PlatformSpec, spec: UnitSpec) -> str:
    """Its path on the original machine, or its bare name if it is not in PATH there."""
    has_run = (home / Layout.INSTALLATION).exists()
    installation = published_installation(home) if has_run else spawn_request.Installation(str(home), b"")
    search_path = {name: value for name, value in spec.env.items() if name == "PATH"}  # the rest may be unavailable
    try:
        launch = spawn_request.expand(
            installation, platform, replace(spec, env=search_path), f"{spec.instance_names()[0]}#0"
        )
    except Error as error:
        raise NotFound(f"cannot resolve the program of {short(spec.full_name)}: {error.message}") from None
    if spec.stage is not None and spec.stage.program and "/" in spec.stage.program[0]:
        return os.path.normpath(os.path.join(launch.directory, spec.stage.program[0]))
    if launch.executable or "/" not in launch.argv[0]:
        return os.path.normpath(launch.executable or launch.argv[0])
    return os.path.normpath(os.path.join(launch.directory, launch.argv[0]))


class _Places:
    """Translates the paths of the original machine into those of the copy."""

    def __init__(self, home: Path, copy: Path) -> None:
        self._home, self._copy, self._folder = home, copy.resolve(), applied_from(copy).folder

    def is_reinstalled(self, path: str) -> bool:
        """Whether the path belongs to Headworks' own installation."""
        directories = (*(self._home / name for name in PROGRAMS), Path(sys.executable).parent)
        return any(Path(path).is_relative_to(directory) for directory in directories)

    def resolve(self, path: str) -> Path | None:
        """The executable file in the copy, or on this machine if backups do not cover its place."""
        for _ in range(LINKS_MAX):
            candidates = [] if self.is_reinstalled(path) else list(self._candidates(Path(path)))
            if not candidates:
                return Path(path) if os.access(path, os.X_OK) else None
            targets = (_follow(root, relative) for root, relative in candidates)
            target = next((target for target in targets if target is not None), None)
            if target is None:
                return None
            if target.is_relative_to(self._copy):
                return target if target.is_file() and target.stat().st_mode & 0o111 else None
            path = str(target)
        return None

    def _candidates(self, path: Path) -> Iterator[tuple[Path, Path]]:
        for home in dict.fromkeys((self._home, self._home.resolve())):
            if path.is_relative_to(home):
                yield self._copy, path.relative_to(home)
        for folder in dict.fromkeys((self._folder, os.path.realpath(self._folder))) if self._folder else ():
            if path.is_relative_to(folder):
                yield self._copy / DIRECTORY, path.relative_to(folder)
                yield self._copy / f"{CONFIG}{self._folder}", path.relative_to(folder)


def _follow(root: Path, relative: Path) -> Path | None:
    """Resolve symlinks up to the first absolute one, which names a path of the original machine."""
    path, parts = root, list(relative.parts)
    for _ in range(LINKS_MAX * (len(parts) + 1)):
        if not parts:
            return path
        step = path / parts.pop(0)
        if step.is_symlink():
            target = step.readlink()
            if target.is_absolute():
                return Path(os.path.normpath(target.joinpath(*parts)))
            parts[:0] = target.parts
        elif not (path := Path(os.path.normpath(step))).is_relative_to(root) or not path.exists():
            return None
    return None
