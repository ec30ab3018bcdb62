"""Selects the wheels that a node needs for an update: the dependencies that it does not have in the same version."""

import zipfile
from collections.abc import Collection, Iterable
from importlib import metadata
from pathlib import Path

from msgspec import Struct

from headworks.model.releases.releases import OF_PLATFORM
from headworks.operations.self_update.packages import requirements, wheel_identity


class NodePackages(Struct, frozen=True):
    """The versions of a node's packages by name, and its extras of Headworks."""

    packages: dict[str, str]
    extras: list[str]


def needed_wheels(wheels: Collection[Path], node: NodePackages, added_extras: Iterable[str] = ()) -> list[Path]:
    """Environment markers are ignored, and an unreadable wheel requires all others, so the result may be a superset."""
    by_name = dict[str, list[Path]]()
    for wheel in wheels:
        by_name.setdefault(wheel_identity(wheel)[0], []).append(wheel)
    reached = {(OF_PLATFORM, extra) for extra in ("", *node.extras, *added_extras)}
    pending = list(reached)
    try:
        while pending:
            name, extra = pending.pop()
            required = {pair for wheel in by_name.get(name, ()) for pair in _required_by(wheel, extra)}
            pending += required - reached
            reached |= required
    except OSError, ValueError, zipfile.BadZipFile:
        return sorted(wheels)
    return sorted(
        wheel
        for name in {name for name, _ in reached}
        for wheel in by_name.get(name, ())
        if name == OF_PLATFORM or wheel_identity(wheel)[1] != node.packages.get(name)
    )


def _required_by(wheel: Path, extra: str) -> list[tuple[str, str]]:
    """The packages that a wheel or one of its extras requires, each with an extra of its own or an empty string."""
    with zipfile.ZipFile(wheel) as archive:
        (directory,) = (path for path in zipfile.Path(archive).iterdir() if path.name.endswith(".dist-info"))
        declared = list(requirements(metadata.PathDistribution(directory)))
    return [(name, inner) for name, required_by, extras in declared if required_by == extra for inner in ("", *extras)]
