"""Builds `volumes:`, and attaches each volume to the units that reference it. Read next: `host/volumes/`."""

from collections.abc import Mapping

import msgspec

from headworks.config.building.declared import Declared
from headworks.config.reading.value_parsers import size_text
from headworks.model.cluster.placement import may_move
from headworks.model.limits import NAME
from headworks.model.specs import UnitSpec
from headworks.model.supervision.volumes import (
    DATA_SUFFIX,
    SIZE_BYTES_MAX,
    SIZE_BYTES_MIN,
    VOLUMES_MAX,
    VolumeSpec,
    volume_path,
)
from headworks.names import without_app
lazy from headworks.config.schema.volumes import Volume

DeclaredVolume = tuple[Declared, VolumeSpec]  # with the file that declares it


def volume_reference(name: str) -> str:
    """The text that replaces `${volume:…}` when the file is loaded. It stays valid in a restored home."""
    return f"${{home}}/{volume_path(name)}"


def build_volumes(file: Declared, volumes: Mapping[str, Volume]) -> list[DeclaredVolume]:
    """Validate the volumes of one app."""
    if len(volumes) > VOLUMES_MAX:
        file.refuse(("volumes",), f"too many volumes (maximum {VOLUMES_MAX})", "use subdirectories", key=True)
        return []
    return [(file, _build(file, name, volume)) for name, volume in sorted(volumes.items())]


def _build(file: Declared, name: str, volume: Volume) -> VolumeSpec:
    path, is_block = ("volumes", name), volume.kind == "block"
    if not NAME.fullmatch(name):
        hint = "use up to 64 letters, digits, `-` and `_`, beginning and ending with a letter or digit"
        file.refuse(path, f"invalid volume name `{name}`", hint, key=True)
    _check_size(file, path, volume.size)
    if is_block and volume.size is None:
        file.refuse((*path, "kind"), "a block volume requires a size", "add one, such as `size: 1GB`")
    if is_block and volume.expire is not None:
        file.refuse((*path, "expire"), "a block volume has no files to expire", "remove `expire`", key=True)
    if volume.expire is not None and volume.expire < 1:
        file.refuse((*path, "expire"), "`expire` must be at least 1s", "remove it to keep files forever")
    return VolumeSpec(f"{file.app}/{name}", volume.size or 0, is_block, volume.expire, volume.backup)


def _check_size(declared: Declared, path: tuple[str, ...], size_bytes: int | None) -> None:
    if size_bytes is not None and not SIZE_BYTES_MIN <= size_bytes <= SIZE_BYTES_MAX:
        hint = f"allowed: {size_text(SIZE_BYTES_MIN)} to {size_text(SIZE_BYTES_MAX)}"
        declared.refuse((*path, "size"), "the volume size is out of range", hint)


def _data_volume(declared: Declared, unit: UnitSpec, volumes: list[DeclaredVolume]) -> tuple[VolumeSpec, ...]:
    """The volume that `data:` expands to or names, if any."""
    if unit.data is None or (settings := declared.settings.data) is None:
        return ()
    if settings.size is not None:
        _check_size(declared, ("data",), settings.size)
        return (VolumeSpec(unit.full_name + DATA_SUFFIX, settings.size, backup=settings.backup),)
    if not unit.data.volume:
        return ()
    volume = next((volume for _, volume in volumes if volume.name == unit.data.volume), None)
    if volume is None:
        declared.refuse(("data", "volume"), f"undefined volume `{settings.volume}`", "declare it under `volumes:`")
    elif volume.block or volume.expire_s is not None or (settings.backup and not volume.backup):
        hint = "remove `kind: block`, `expire` and `backup: false` from the volume"
        declared.refuse(("data", "volume"), f"the volume `{settings.volume}` cannot hold a unit's data", hint)
    return (volume,) if volume else ()


def attach_volumes(units: dict[str, tuple[Declared, UnitSpec]], volumes: list[DeclaredVolume]) -> None:
    """Set `UnitSpec.volumes`, and check that all units of a volume stay on the same node."""
    references = {volume_reference(volume.name).encode(): volume for _, volume in volumes}
    first_units: dict[str, UnitSpec] = {}
    for name, (declared, unit) in units.items():
        if not (volumes or unit.data):
            continue
        encoded = msgspec.json.encode(unit)
        used = tuple(volume for reference, volume in references.items() if reference in encoded)
        used += tuple(volume for volume in _data_volume(declared, unit, volumes) if volume not in used)
        units[name] = declared, msgspec.structs.replace(unit, volumes=used)
        if used and may_move(unit.node):
            hint = "name the node that holds the volume, or remove `node:` to use the node where the app was deployed"
            declared.refuse(("node",), "a unit with a volume cannot move between nodes", hint)
        for volume in used:
            if (first := first_units.setdefault(volume.name, unit)).node != unit.node:
                message = f"`{first.name}` and `{unit.name}` share `{without_app(volume.name)}` but not their node"
                declared.refuse(("node",), message, "give both units the same `node:`; volumes are not replicated")
    for file, volume in volumes:
        if volume.name not in first_units:
            name = without_app(volume.name)
            hint = f"pass `${{volume:{name}}}` to a unit; until then, the volume is not created and nothing expires"
            file.warn(("volumes", name), f"no unit uses the volume `{name}`", hint)
