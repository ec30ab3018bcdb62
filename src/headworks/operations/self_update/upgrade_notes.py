"""Prints the upgrade notes for a platform: `python -m headworks.operations.self_update.upgrade_notes HOME VERSION`.

Only the new version knows what it changes, so `hw self-update` runs this module with the new version's Python before
it switches. Later versions must keep the module's name and arguments.

Read next: `migrations/notes.py`.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from headworks.config.building.host_checks import Checks
from headworks.config.differences.compare import changed_settings
from headworks.config.differences.divisions import DIVISION_CHANGES, DIVISION_WARNING
from headworks.config.loading import load
from headworks.config.reading.applied_from import applied_from
from headworks.config.reading.diagnostics import ConfigError
from headworks.errors import Error
from headworks.foundation.redact import Redactor
from headworks.home import Layout
from headworks.migrations.notes import notes
from headworks.migrations.state import ConvertedState
from headworks.model.codec import decode_state
from headworks.model.home_format import FORMAT
from headworks.model.specs import PlatformSpec
from headworks.names import short
from headworks.store.sqlite.backup import SqliteSnapshot
from headworks.system.loop.stored_state import state_entries

HEADING = "Upgrade notes for this platform (see Compatibility in the manual):"  # other nodes search for it


def own_notes(home: Path) -> str:
    """The notes of this version for the stored configuration, including deployed apps; empty if there are none."""
    if not (home / Layout.STORE_FILE).exists():
        return ""
    with closing(SqliteSnapshot(home / Layout.STORE_FILE)) as snapshot:
        snapshot.take()
        if snapshot.format >= FORMAT:
            return ""
        entries = state_entries(snapshot)
    converted = ConvertedState(home, entries)
    found = [*_changed_results(converted.state.spec, decode_state(entries).spec), *notes(converted)]
    lines = [f"{', '.join(sorted(map(short, units))) or 'the platform'}: {text}" for units, text in found]
    lines += _file_errors(home)
    return "\n  ".join([HEADING, *lines]) if lines else ""


def _changed_results(
    converted: PlatformSpec | None, as_written: PlatformSpec | None
) -> Iterator[tuple[list[str], str]]:
    """The results that change in the plan that applies or deploys the same files again."""
    if converted is None or as_written is None:
        return
    settings = changed_settings(converted, as_written, Redactor(()))
    if subjects := {setting.subject for setting in settings if DIVISION_CHANGES in setting.warning}:
        until = "the file is applied, as by `hw up DIRECTORY`, or deployed again"
        yield list(subjects), f"unchanged until {until}. Then {DIVISION_WARNING}."


def _file_errors(home: Path) -> list[str]:
    """The reasons for which this version would refuse the platform's files."""
    applied = applied_from(home)
    try:
        if applied.is_there:
            load(applied.layers, checks=Checks(environment=dict(os.environ)))
    except ConfigError as error:
        return [f"{item.file}:{item.line}: {item.message}; see the upgrade steps" for item in error.errors]
    except Error as error:
        return [error.message]
    return []


def notes_of(python: str, home: Path, running_version: str) -> str:
    """The notes of the version that is installed for `python`."""
    argv = [python, "-I", "-X", "utf8", "-m", __name__, str(home), running_version]
    result = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    return result.stdout


if __name__ == "__main__":
    sys.stdout.write(own_notes(Path(sys.argv[1])))
