"""Prints the upgrade notes for a platform: `python -m headworks.operations.self_update.upgrade_notes HOME VERSION`.

Only the new version knows what it changes, so `hw self-update` runs this module with the new version's Python before
it switches. Later versions must keep the module's name and arguments.

Read next: `config/behaviour/table.py`, and `older_command.py` for a `hw` that predates this module.
"""

import subprocess
import sys
from pathlib import Path

from headworks.config.behaviour.affected import PLATFORM
from headworks.config.behaviour.editions import editions_of
from headworks.config.behaviour.table import CHANGES, BehaviourChange
from headworks.model.compatibility import version_key
from headworks.model.specs import PlatformSpec
from headworks.names import short
from headworks.operations.backup.writing import stored_state

HEADING = "Upgrade notes for this platform (see Compatibility in the manual):"


def notes_for(platform: PlatformSpec, running_version: str) -> list[str]:
    """The lines for an update from this version. An empty version is older than all others."""
    lines = [
        f"  {note}"
        for release, changes in CHANGES.items()
        if version_key(running_version) < version_key(release)
        for change in changes
        if (note := _note(platform, release, change))
    ]
    return [HEADING, *lines] if lines else []


def _note(platform: PlatformSpec, release: str, change: BehaviourChange) -> str:
    """A change that needs a newer file version is only offered, and only for units and topics."""
    subjects, condition = change.affected(platform), f"since {release}"
    if change.edition > 1:
        editions = editions_of(platform)
        subjects = [name for name in subjects if name != PLATFORM and editions.get(name, 1) < change.edition]
        condition = f"unchanged, but with `version: {change.edition}`"
    return f"{', '.join(sorted(map(short, subjects)))}: {condition}, {change.text}" if subjects else ""


def own_notes(home: Path, running_version: str) -> str:
    """The notes of this version for the stored configuration, including deployed apps; empty if there are none."""
    platform = stored_state(home).spec
    return "\n".join(notes_for(platform, running_version)) if platform else ""


def notes_of(python: str, home: Path, running_version: str) -> str:
    """The notes of the version that is installed for `python`. Versions before 0.4.0 have none."""
    argv = [python, "-I", "-X", "utf8", "-m", __name__, str(home), running_version]
    result = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    return result.stdout


if __name__ == "__main__":
    sys.stdout.write(own_notes(Path(sys.argv[1]), sys.argv[2]))
