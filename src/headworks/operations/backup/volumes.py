"""Decides which named volumes a backup skips. `user_files.py` copies the others, including orphans."""

from pathlib import Path

from headworks.home import Layout
from headworks.host.volumes.local import LocalVolume, declared_volumes, stored_volumes
from headworks.model.state import State
from headworks.operations.backup.archive import Archive
from headworks.operations.backup.exclusions import Exclusions
from headworks.operations.backup.report import Report


def select_volumes(home: Path, state: State, archive: Archive, exclusions: Exclusions, report: Report) -> None:
    """Exclude and report the volumes that must not or cannot be copied."""
    declared = declared_volumes(home, state)
    for name, spec in sorted((stored_volumes(home) | declared).items()):
        if spec.unit and name in declared:  # see `dumps.py`
            continue
        volume = LocalVolume(home, spec)
        path = volume.relative_path
        if exclusions.skips(path) or exclusions.skips(Layout.VOLUMES):
            continue
        if not spec.backup:
            reason = "sets `backup: false`"
        elif volume.is_lost():
            reason = "is missing or not mounted"
        elif volume.path.is_block_device():
            reason = "is a block device; copy it separately and set `backup: false`"
        else:
            continue
        exclusions.paths.add(path)
        report.omit(path, f"volume {volume.name} {reason}", expected=not spec.backup)
        if spec.backup:
            archive.add_bytes(volume.record_name, b"")  # after a restore, its units must not start empty
