"""Prints the upgrade notes for a platform: `python -m headworks.operations.self_update.upgrade_notes HOME VERSION`.

Only the new version knows what it changes, so `hw self-update` runs this module with the new version's Python before
it switches. Later versions must keep the module's name and arguments.

Read next: `behaviour_changes.py`, and `older_command.py` for a `hw` that predates this module.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from headworks.operations.backup.writing import stored_state
from headworks.operations.self_update.behaviour_changes import notes_for


def own_notes(home: Path, running_version: str) -> str:
    """The notes of this version for the stored configuration, including deployed apps; empty if there are none."""
    platform = stored_state(home).spec
    return "\n".join(notes_for(platform, running_version)) if platform else ""


def notes_of(python: str, home: Path, running_version: str) -> str:
    """The notes of the version that is installed for `python`. Versions before 0.4.0 have none."""
    argv = [python, "-I", "-X", "utf8", "-m", __name__, str(home), running_version]
    result = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, encoding="utf-8", check=False)
    return result.stdout


if __name__ == "__main__":
    sys.stdout.write(own_notes(Path(sys.argv[1]), sys.argv[2]))
