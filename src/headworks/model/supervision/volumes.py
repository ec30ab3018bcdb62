"""Volumes. Each unit carries the specs of the volumes that it uses.

`volumes:` declares `APP/NAME`. `data: {size: …}` expands to `APP/UNIT.data`, whose path is the unit's `${data_dir}`.
"""

from typing import Literal

import msgspec

from headworks.model.limits import NAME
from headworks.names import split_app

SUFFIX = ".volume"  # unit names have no dots, so a volume never collides with a `data:` directory
DATA_SUFFIX = ".data"
SIZE_BYTES_MIN = 16 * 10**6
SIZE_BYTES_MAX = 16 * 10**12
VOLUMES_MAX = 100  # per app

VolumeKind = Literal["directory", "filesystem", "block"]


class VolumeSpec(msgspec.Struct, frozen=True):
    """A declared volume. Without a size, it is a plain directory."""

    name: str  # `app/volume`
    size_bytes: int = 0
    block: bool = False
    expire_s: float | None = None
    backup: bool = True

    @property
    def kind(self) -> VolumeKind:
        return "block" if self.block else "filesystem" if self.size_bytes else "directory"

    @property
    def unit(self) -> str:
        """The unit whose `${data_dir}` this is; empty for a named volume."""
        return self.name.removesuffix(DATA_SUFFIX) if self.name.endswith(DATA_SUFFIX) else ""


def is_volume_name(name: str) -> bool:
    """Whether this is a valid `app/volume`, and therefore safe in paths."""
    return all(NAME.fullmatch(part) for part in split_app(name.removesuffix(DATA_SUFFIX)))


def volume_path(name: str) -> str:
    """The path of a volume, relative to the home."""
    return f"volumes/{VolumeSpec(name).unit or name + SUFFIX}"  # Layout.VOLUMES, which the pure model cannot import
