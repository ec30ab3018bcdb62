"""Builds and validates `data:`. Read next: `host/data_directories.py`, which manages the directories."""

from collections.abc import Iterable
from itertools import combinations

import msgspec

from headworks.config.building.declared import Declared
from headworks.config.building.volumes import volume_reference
from headworks.config.reading.variable_scopes import text_of
from headworks.config.reading.yaml_nodes import MappingNode, ScalarNode
from headworks.config.schema.data import EXCLUDES_MAX, DataSnapshot
from headworks.home import Layout
from headworks.model.cluster.placement import may_move
from headworks.model.limits import NAME
from headworks.model.specs import DataSpec, SnapshotSpec, UnitSpec

DEFAULT_DATA_DIR = f"${{home}}/{Layout.VOLUMES}/${{app}}/${{unit}}"


def declares_data(unit: MappingNode) -> bool:
    """Whether an unvalidated unit has `data:`."""
    node = unit.get("data")
    return bool(node.value) if isinstance(node, ScalarNode) else node is not None


def data_dir_of(app: str, unit: MappingNode) -> str:
    """The value of `${data_dir}` for an unvalidated unit in platform.yaml; empty if it has no `data:`."""
    node = unit.get("data")
    if isinstance(node, MappingNode) and NAME.fullmatch(volume := text_of(node.get("volume"))):
        return volume_reference(f"{app}/{volume}")
    return DEFAULT_DATA_DIR if declares_data(unit) else ""


def build_data(declared: Declared) -> DataSpec | None:
    """The `data:` of one unit."""
    data = declared.settings.data
    if data is None:
        return None
    if data.directory and not NAME.fullmatch(data.directory):
        hint = "name one subdirectory of `${data_dir}`, using up to 64 letters, digits, `-` and `_`"
        declared.refuse(("data", "directory"), f"`{data.directory}` is not a valid directory name", hint)
    if len(data.exclude) > EXCLUDES_MAX:
        declared.refuse(("data", "exclude"), f"too many patterns (maximum {EXCLUDES_MAX})", "use wildcards", key=True)
    exclude = tuple(pattern.rstrip("/") for pattern in data.exclude)
    for index, pattern in enumerate(exclude):
        if {"", ".", ".."} & set(pattern.split("/")):
            message = "a pattern must be a relative path without `.` or `..`"
            declared.refuse(("data", "exclude", index), message, 'for example `cache` or "*.log"')
    if data.timeout <= 0:
        declared.refuse(("data", "timeout"), "the timeout must be positive", "for example `1h`")
    dump = declared.words(data.dump, "data", "dump") if data.dump else ()
    load = declared.words(data.load, "data", "load") if data.load else ()
    if data.volume and (data.directory or data.size is not None):
        hint = "the unit's data is the whole volume, whose size is set under `volumes:`"
        declared.refuse(("data", "volume"), "`volume` cannot be combined with `directory` or `size`", hint, key=True)
    if data.volume and data_dir_of(declared.app, declared.node) == DEFAULT_DATA_DIR:
        declared.refuse(("data", "volume"), "`volume` must be a literal name", "write a key of `volumes:`")
    snapshot, volume = _snapshot(declared, data.snapshot), data.volume and f"{declared.app}/{data.volume}"
    return data.to_spec(DataSpec, dump=dump, load=load, exclude=exclude, snapshot=snapshot, volume=volume)


def _snapshot(declared: Declared, snapshot: DataSnapshot | None) -> SnapshotSpec | None:
    if snapshot is None:
        return None
    if snapshot.command and snapshot.flush:
        message, hint = "`flush` and `command` are mutually exclusive", "a server with `command` is not paused"
        declared.refuse(("data", "snapshot", "flush"), message, hint, key=True)
    return SnapshotSpec(
        declared.words(snapshot.command, "data", "snapshot", "command") if snapshot.command else (),
        declared.words(snapshot.flush, "data", "snapshot", "flush") if snapshot.flush else (),
        tuple(pattern.rstrip("/") for pattern in snapshot.exclude),
    )


def check_data(units: Iterable[tuple[Declared, UnitSpec]], shared_dir: str) -> None:
    """Check `data:` against other settings. `shared_dir` is the `${data_dir}` of a deployed app, otherwise empty."""
    owners = []
    for declared, spec in units:
        if spec.data is None:
            continue
        if shared_dir or spec.data.volume:
            owners.append((declared, spec.data))
        if may_move(spec.node):
            hint = "name the node that holds the data, or remove `node:` to use the node where the app was deployed"
            declared.refuse(("node",), "a unit with `data:` cannot move between nodes", hint)
        if not shared_dir and "data_dir" in declared.context.vars:
            declared.refuse(("data",), "`data:` and `vars:` both define `data_dir`", "rename your variable", key=True)
        if shared_dir and any(volume.unit for volume in spec.volumes):
            hint = "declare a volume with a size under `volumes:`, and write `data: {volume: NAME}`"
            declared.refuse(("data", "size"), "the units of a deployed app share `${data_dir}`", hint, key=True)
        if spec.data.volume and spec.provides is not None:
            hint = "to limit its size, write `data: {size: 20GB}`"
            declared.refuse(("data", "volume"), "a provisioned service cannot use a named volume", hint, key=True)
        is_shared = bool(shared_dir) and not spec.data.volume
        problem = _hook_problem(spec, spec.data, is_shared=is_shared)
        if problem := problem or _snapshot_problem(spec, spec.data, is_shared=is_shared):
            declared.refuse(("data",), *problem, key=True)
    for (first, first_data), (second, second_data) in combinations(owners, 2):
        if _replaces(first_data, second_data) or _replaces(second_data, first_data):
            message = f"`{first.name}` and `{second.name}` share a data directory but back it up differently"
            hint = f"give each unit its own `{'volume' if first_data.volume else 'directory'}`"
            second.refuse(("data",), message, hint, key=True)


def mentions(spec: UnitSpec, path: str) -> bool:
    """Whether any setting of a unit contains a path."""
    return msgspec.json.encode(path)[1:-1] in msgspec.json.encode(spec)


def _replaces(data: DataSpec, other: DataSpec) -> bool:
    """Whether `data` keeps the files of `other` out of backups."""
    has_hooks = bool(data.dump or data.snapshot)
    covers = data.volume == other.volume and data.directory in ("", other.directory)
    return covers and (has_hooks or (not data.backup and other.backup))


def _snapshot_problem(spec: UnitSpec, data: DataSpec, *, is_shared: bool) -> tuple[str, str] | None:
    if data.snapshot is None:
        return None
    if spec.kind != "service" or (spec.instances or 1) > 1 or (spec.upgrade is not None and spec.upgrade.surge):
        return "`snapshot` requires a service with one instance", "set it on the server that owns the data"
    if spec.container is not None:
        return "`snapshot` is not supported with `image`", "use `dump` and `load`"
    if is_shared and not data.directory:
        hint = f"keep this unit's files in `${{data_dir}}/{spec.name}` and add `directory: {spec.name}`"
        return "the snapshot would cover all of `${data_dir}`, which the app's units share", hint
    return None


def _hook_problem(spec: UnitSpec, data: DataSpec, *, is_shared: bool) -> tuple[str, str] | None:
    if not (data.dump or data.load or data.load_at_start):
        return None
    if data.load and data.load_at_start:
        return "`load` and `load_at_start` are mutually exclusive", "remove one of them"
    if not (data.dump and (data.load or data.load_at_start)):
        return "`dump` and `load` must be set together", "`dump` writes to stdout, and `load` reads that from stdin"
    if not data.backup:
        return "`dump` has no effect with `backup: false`", "remove one of them"
    if spec.kind != "service" or (spec.instances or 1) > 1 or (spec.upgrade is not None and spec.upgrade.surge):
        return "`dump` and `load` require a service with one instance", "set them on the server that owns the data"
    if spec.ready.probe is None:
        return "`load` requires a readiness check", "add `ready:` with `exec`, `tcp` or `http`; `load` runs after it"
    if is_shared and not data.directory:
        hint = f"keep this unit's files in `${{data_dir}}/{spec.name}` and add `directory: {spec.name}`"
        return "the dump would replace all of `${data_dir}`, which the app's units share", hint
    return None
