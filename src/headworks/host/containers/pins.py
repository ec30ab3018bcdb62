"""Pins: the digest that each image tag had when it was applied or deployed. Backups include pins, but not images.

A release also has the digests in its specs. The specs of platform.yaml do not, so that `hw plan` needs no registry.
"""

from collections.abc import Iterable
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.errors import Corrupt
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.specs import PlatformSpec, UnitSpec

Pins = dict[str, str]  # a reference as written → the same reference with its digest
SUFFIX = ".images"


def images_of(units: Iterable[UnitSpec]) -> list[str]:
    """Return the distinct image references of these units."""
    return sorted({unit.container.image for unit in units if unit.container is not None})


def read_pins(path: Path) -> Pins:
    """Return the pins in a file, or none if it does not exist."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=Pins)
    except FileNotFoundError:
        return {}
    except msgspec.DecodeError:
        raise Corrupt(f"cannot read {path}: it is corrupt", hint="delete it to resolve the image tags again") from None


def write_pins(path: Path, pins: Pins) -> None:
    """Replace the pins in a file durably."""
    if pins != read_pins(path):
        path.parent.mkdir(mode=0o755, exist_ok=True)
        files.sync(path.parent.parent)
        files.replace(path, msgspec.json.encode(pins), durable=True, shared=True)


def release_images(home: str) -> set[str]:
    """Return the pinned images of all releases on this node, including those that are still being built."""
    images: set[str] = set()
    for path in Path(home, Layout.APPS).glob(f"*/source/*{SUFFIX}"):
        if (path.parents[1] / "version" / path.stem).is_dir():
            images.update(read_pins(path).values())
    return images


def with_pins(spec: PlatformSpec, pins: Pins) -> PlatformSpec:
    """Add the digests to the specs of a release."""
    pinned = {
        name: replace(unit, container=replace(unit.container, image=pins[unit.container.image]))
        for name, unit in spec.units.items()
        if unit.container is not None
    }
    return replace(spec, units=spec.units | pinned)
