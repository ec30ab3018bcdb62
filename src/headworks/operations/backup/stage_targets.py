"""Brings the local targets of stages, such as SQLite files and Parquet archives, to the instant of the backup.

A target commits its rows together with its position. Stages keep running during the instant, but the paused broker
gives them no further records. So a target that is captured then is neither ahead of its topic nor behind its retention.

`user_files.py` copies the targets. Those outside apps and volumes are saved below `TARGETS`, from where
`target_placement.py` puts them back.
"""

import os
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from headworks.connector_api import registry
from headworks.connector_api.claims import POSITION_MARKER, position_marker
from headworks.errors import Error
from headworks.home import Layout
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import group_of, stage_in
from headworks.names import short
from headworks.operations.backup.instant import Instant, check_deadline
from headworks.operations.backup.parquet_archives import ParquetArchives
from headworks.operations.backup.report import Report, SavedTarget
from headworks.store.sqlite.live_copy import SIDECARS, DatabaseSnapshot, is_database
from headworks.system.runs.spawn_request import Installation, expand
from headworks.system.stage import memory as stage_memory

TARGETS = f"{Layout.RESTORED}/targets"


class StageTargets:
    """A participant of the instant. `targets` are those of this node that exist, and `vanished` have existed."""

    def __init__(self, home: Path, platform: PlatformSpec | None, report: Report) -> None:
        self._home = home
        declared = dict(_declared_targets(home, platform, report)) if platform is not None else {}
        self._written = {target for target, was_written in declared.items() if was_written}
        self.vanished: list[SavedTarget] = []
        self._declared = sorted({os.path.realpath(target.path): target for target in declared}.items())
        self.targets: list[SavedTarget] = []
        self.archives = ParquetArchives()
        self._databases: dict[str, DatabaseSnapshot] = {}  # by real path

    def pids(self) -> list[int]:
        """Stages are not paused."""
        return []

    def capture(self, instant: Instant, deadline: float) -> None:
        """Note the last commit of each archive, and begin a read transaction on each database."""
        for path, target in self._declared:
            check_deadline(self._home, deadline)
            with suppress(OSError):  # reported when the target is copied
                if target.is_archive:
                    self.archives.pin(Path(path))
                elif is_database(Path(path)) and (snapshot := DatabaseSnapshot.take_unless_locked(Path(path))):
                    self._databases[path] = snapshot
            if _may_exist(path):
                self.targets.append(target)
            elif target in self._written:
                self.vanished.append(target)

    def database(self, path: Path) -> DatabaseSnapshot | None:
        """The view of the instant, if the file is a target. The caller closes it."""
        return self._databases.pop(os.path.realpath(path), None) if self._databases else None

    def holds(self, path: Path) -> bool:
        """Whether a file or directory is saved as of the instant, even if it has changed since."""
        real_path = os.path.realpath(path)
        for held in self._databases:
            if real_path in (held, os.path.dirname(held), *(held + suffix for suffix in SIDECARS)):
                return True
        return self.archives.holds(real_path)

    def close(self) -> None:
        """Release the captured files and databases."""
        self.archives.close()
        for snapshot in self._databases.values():
            snapshot.close()


def _may_exist(path: str) -> bool:
    """Unlike `os.path.exists`, this does not take a denied access for absence."""
    try:
        os.stat(path)
    except OSError as error:
        return not isinstance(error, FileNotFoundError)
    return True


def _declared_targets(home: Path, platform: PlatformSpec, report: Report) -> Iterator[tuple[SavedTarget, bool]]:
    """Each target, and whether its stage has written to it."""
    memory = stage_memory.load(home)
    for name, unit in platform.units.items():
        if unit.stage is None or unit.here == () or not any(map(_may_be_local, unit.stage.targets)):
            continue
        try:
            yield from _targets_of(home, platform, unit, memory)
        except (Error, OSError, ValueError, LookupError) as error:
            reason = error.message if isinstance(error, Error) else str(error)
            report.omit(f"targets of {short(name)}", f"their paths cannot be determined: {reason}")


def _targets_of(
    home: Path, platform: PlatformSpec, unit: UnitSpec, memory: Mapping[str, Collection[str]]
) -> Iterator[tuple[SavedTarget, bool]]:
    launch = expand(Installation(str(home.absolute()), secret=b""), platform, unit, f"{unit.full_name}#0")
    stage = stage_in(launch.env)
    name = stage.position_name(unit.app, unit.name)
    source, markers = registry.parse_address(stage.source), memory.get(name, ())
    for address in stage.targets:
        connector = registry.connector_by_prefix(registry.TARGETS, address)
        if connector is None or not (path := registry.local_path(address)):
            continue
        if source.in_kafka:
            was_written = position_marker(group_of(name, registry.parse_address(address)), source.name) in markers
        else:  # only the running source knows its name
            was_written = any(marker.startswith(POSITION_MARKER) for marker in markers)
        yield SavedTarget(os.path.abspath(Path(launch.directory, path)), bool(connector.archive)), was_written


def _may_be_local(target: str) -> bool:
    connector = registry.connector_by_prefix(registry.TARGETS, target)
    return connector.scheme.is_local if connector else target.startswith("${")
