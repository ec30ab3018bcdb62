"""Reports the files and directories that stages write outside the directories of a backup."""

import os
from collections.abc import Collection, Iterator
from pathlib import Path

from headworks.connector_api.registry import TARGETS, connector_by_prefix, local_path
from headworks.errors import Error
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import stage_in
from headworks.names import short
from headworks.operations.backup.report import UNSAVED_TARGET, Report
from headworks.system.runs.spawn_request import Installation, expand


def report_stage_targets(home: Path, platform: PlatformSpec, roots: Collection[str], report: Report) -> None:
    """`roots` are the real paths of the saved trees. Another tool may save a target, so its omission is expected."""
    writers = {path: name for name, unit in platform.units.items() for path in _target_paths(home, platform, unit)}
    for path, name in sorted(writers.items()):
        if os.path.exists(path) and not any(Path(path).is_relative_to(root) for root in roots):
            reason = f"{short(name)} writes it outside `${{data_dir}}`; {UNSAVED_TARGET}"
            report.omit(path, reason, expected=True)


def _target_paths(home: Path, platform: PlatformSpec, unit: UnitSpec) -> Iterator[str]:
    if unit.stage is None or not any(map(_may_be_local, unit.stage.targets)):
        return
    try:
        launch = expand(Installation(str(home.absolute()), secret=b""), platform, unit, f"{unit.full_name}#0")
    except Error, OSError, ValueError, LookupError:  # the stage cannot start either, which is reported
        return
    for path in filter(None, map(local_path, stage_in(launch.env).targets)):
        yield os.path.realpath(Path(launch.directory, path))


def _may_be_local(target: str) -> bool:
    connector = connector_by_prefix(TARGETS, target)
    return connector.scheme.is_local if connector else target.startswith("${")
