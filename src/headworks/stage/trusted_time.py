"""The time by which a stage deletes expired data. Read next: `foundation/timeline.py`."""

import os

from headworks.errors import Denied
from headworks.foundation.timeline import Moment, timeline_of
from headworks.native.accounts import effective_uid, owner_uid


def trusted_now() -> Moment:
    """Only the home's owner can read the history of the clock."""
    home = os.environ.get("HEADWORKS_HOME", "")
    if os.path.exists(home) and effective_uid() not in (0, owner_uid(os.stat(home))):
        raise Denied("a stage with its own `user` cannot tell whether the clock was stepped")
    return timeline_of(home).now()
