"""Plugins: transforms and device drivers from third-party packages.

    [project.entry-points."headworks.transforms"]       in the pyproject.toml of the package
    modbus-frame = "plant_plugins:decode"

Each package is installed with its dependencies in its own directory in the home, so it is included in backups, survives
Headworks updates, and cannot break `hw`. This module only reads metadata; a plugin is imported by the stage that
names it. Nothing imports this module unless plugins are used or listed.

Read next: `stage/plugin_loading.py` imports a plugin, `cli/commands/plugin.py` installs one.
"""

import hashlib
import os
import re
from importlib import metadata
from pathlib import Path
from typing import NamedTuple

from headworks.errors import NotFound
from headworks.home import Layout

TRANSFORM, DRIVER = "transform", "driver"
GROUPS = {TRANSFORM: "headworks.transforms", DRIVER: "headworks.drivers"}  # of entry points
# A requirement that begins with the name of a package.
_REQUIREMENT_NAME = re.compile(r"\s*([\w.-]+)\s*(?:[\[(<>=!~;@]|$)")
_INSTALLER_FILES = frozenset({"RECORD", "INSTALLER", "REQUESTED", "direct_url.json", "uv_cache.json"})


class InstalledPlugin(NamedTuple):
    """An entry point. `function` is `module:name`, and `folder` holds the package and its dependencies."""

    name: str
    package: str
    version: str
    function: str
    folder: Path
    kind: str


def package_name(name: str) -> str:
    """Normalize a package name (PEP 503)."""
    return re.sub(r"[-_.]+", "-", name).lower()


def plugins_in(folder: Path, package: str = "") -> list[InstalledPlugin]:
    """The plugins in a directory, optionally of one package. Packages with unreadable metadata are skipped."""
    plugins = []
    for dist in metadata.distributions(path=[str(folder)]):
        try:
            name, entry_points = package_name(dist.metadata["Name"] or ""), dist.entry_points
        except OSError, TypeError, ValueError:
            continue
        if package in ("", name):
            plugins += [
                InstalledPlugin(point.name, name, dist.version, point.value, folder, kind)
                for kind, group in GROUPS.items()
                for point in entry_points.select(group=group)
            ]
    return plugins


def asked_for(folder: Path, requirement: str) -> str:
    """The package in a directory that was installed for this requirement, rather than as a dependency.

    The REQUESTED file is of no use, because uv writes it for all packages.
    """
    packages = {package_name(dist.metadata["Name"] or ""): dist for dist in metadata.distributions(path=[str(folder)])}
    if (
        not os.path.exists(requirement)
        and (match := _REQUIREMENT_NAME.match(requirement))
        and package_name(match[1]) in packages
    ):
        return package_name(match[1])
    dependencies = {
        package_name(name[1])
        for dist in packages.values()
        for name in map(_REQUIREMENT_NAME.match, dist.requires or ())
        if name
    }
    from_files = sorted(name for name, dist in packages.items() if dist.read_text("direct_url.json"))
    return min(from_files, key=lambda name: name in dependencies, default="")


def installed(home: str | os.PathLike[str]) -> list[InstalledPlugin]:
    """All plugins of a platform, sorted by name."""
    directories = Path(home, Layout.PLUGINS).glob("[!.]*")
    return sorted(plugin for directory in directories for plugin in plugins_in(directory, directory.name))


def find(home: str | os.PathLike[str], name: str, kind: str = "") -> InstalledPlugin:
    """Look up an installed plugin, optionally of one kind. Raises NotFound."""
    plugins = [plugin for plugin in installed(home) if kind in ("", plugin.kind)]
    if match := next((plugin for plugin in plugins if plugin.name == name), None):
        return match
    others = f"; installed plugins: {', '.join(plugin.name for plugin in plugins)}" if plugins else ""
    hint = f"install it with `hw plugin add PACKAGE`{others}"
    raise NotFound(f"cannot find the plugin `{name}`: it is not installed", hint=hint, code="no_such_plugin")


def digest_of(plugin: InstalledPlugin) -> str:
    """The SHA-256 of the package's current files, excluding bytecode, scripts and installer metadata."""
    hasher = hashlib.sha256()
    for package in metadata.distributions(name=plugin.package, path=[str(plugin.folder)]):
        for file in sorted(package.files or ()):
            if file.name in _INSTALLER_FILES or file.suffix == ".pyc" or file.parts[0] in ("..", "bin"):
                continue
            try:
                with (plugin.folder / file).open("rb") as stream:
                    hasher.update(f"{file} {hashlib.file_digest(stream, 'sha256').hexdigest()}\0".encode())
            except OSError:
                hasher.update(f"{file} missing\0".encode())
    return hasher.hexdigest()
