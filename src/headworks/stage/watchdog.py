"""The heartbeats by which a stage shows the boot process that it is running.

They stop when its status reports do (`report_round.py`), so the platform restarts a stage whose report has become
stale. A delivery that is stuck in one step does not stop them, because the report itself shows that.
"""

import os
import time
from math import inf

from headworks.foundation.sd_notify import Notify
from headworks.host.stage_workers import WATCHDOG_S, WATCHDOG_VARIABLE
from headworks.unit.calls import variable

INTERVAL_S_MIN = WATCHDOG_S / 4  # leaves room for the wait of an idle stage


class Watchdog:
    """Does nothing if the stage has `watchdog:`, whose heartbeats must come from its program."""

    def __init__(self) -> None:
        address = variable("NOTIFY_SOCKET") if os.environ.get(WATCHDOG_VARIABLE) else ""
        self._notify = Notify(address) if address else None
        self._fed_at = -inf

    def feed(self) -> None:
        """Send a heartbeat if one is due."""
        if self._notify is not None and time.monotonic() - self._fed_at >= INTERVAL_S_MIN:
            self._notify.send("WATCHDOG=1")
            self._fed_at = time.monotonic()

    def close(self) -> None:
        if self._notify is not None:
            self._notify.close()
