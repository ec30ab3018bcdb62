"""The argument and the result of a connector's `discover` function, which lists the contents of a device.

A connector reports what exists, in the device's own words. `hw init --from` chooses valid names, writes the files, and
reads the values through the stage that it has written. Read next: `operations/first_chart/`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from headworks.model.stage.specs import Address
lazy from headworks.streams.log.record_batch import Record

FOUND_POINTS_MAX = 500  # of one device
FOUND_DEVICES_MAX = 20
WAIT_S, WAIT_S_MAX = 5.0, 3600.0


class DiscoveryRequest(NamedTuple):
    """`address` has passed `Connector.problem`. A connector stops at the limits, and then adds a warning."""

    address: Address
    wait_s: float = WAIT_S  # how long to collect messages, or the responses to a broadcast
    points_max: int = FOUND_POINTS_MAX
    devices_max: int = FOUND_DEVICES_MAX


class FoundPoint(NamedTuple):
    """A value that a stage can read, and so a row of its `tags`."""

    name: str  # any text; it need not be unique or a valid field name
    cells: Mapping[str, str]  # by column of the connector's `TagsFormat`, without `name`


class FoundDevice(NamedTuple):
    """The contents of one stage: `points` if the source has `tags`, and otherwise sample `messages` of one kind."""

    points: Sequence[FoundPoint] = ()
    messages: Sequence[Record] = ()
    source: str = ""  # the stage's `from`; empty for the requested address
    name: str = ""  # any text
    description: str = ""  # such as the vendor and the model
    needs_fields: bool = True  # False if the source has already decoded the `messages`


class Discovery(NamedTuple):
    """`warnings` has a sentence for everything that was omitted. Failures are raised as `Unavailable` or `Refused`."""

    devices: Sequence[FoundDevice]
    warnings: Sequence[str] = ()
