"""Converts the files of a home, apart from its store, before the system process reads them.

This runs at every start, so a step that is not needed costs only `stat` calls. Each step is durable and safe to
repeat after a crash. 0.6.0 reads the results, so the steps also run during the trial of an update.
"""

import time
from contextlib import suppress
from pathlib import Path

from msgspec import DecodeError

from headworks.home import Layout
from headworks.migrations.console_credentials import import_console_credentials
from headworks.migrations.permissions import close_to_others
lazy from headworks.migrations.alert_history import import_alert_history


def migrate_files(home: Path) -> None:
    """Run all steps. Raises Error if starting without one would lose data."""
    close_to_others(home)
    if not (home / Layout.EPISODES).exists(follow_symlinks=False):
        import_alert_history(home, time.time())
    with suppress(OSError, DecodeError):  # `GrantRegistry` retries before it uses a grant, and reports the error
        import_console_credentials(home, time.time())
