"""Marks the fields of a spec whose change restarts a unit. Pure.

    own_process: Annotated[bool, RESTARTS] = False

A field of `UnitSpec` applies in place unless it is marked. A nested field behaves like the field that holds its struct,
unless it is marked `IN_PLACE`. Read next: `digests.py`.
"""

from enum import Enum


class OnChange(Enum):
    """The effect of a changed field on a running process."""

    RESTARTS = "restarts"  # the value is read only when a run starts
    IN_PLACE = "in place"  # its readers use the current spec


RESTARTS, IN_PLACE = OnChange.RESTARTS, OnChange.IN_PLACE
