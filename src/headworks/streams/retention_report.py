"""The file `runtime/broker/retention`, which reports how retention and low disk space affect readers.

The broker writes it (`broker/reader_retention.py`, `broker/disk_pressure.py`), and the system process turns it into
conditions (`system/processes/reader_watch.py`). For an external cluster, that process gathers the same values itself.
"""

from pathlib import Path
from typing import Literal

import msgspec

from headworks.home import Layout
from headworks.native.files import read_file

RISK_FRACTION = 0.5  # of a topic's time or size limit


class Loss(msgspec.Struct, frozen=True):
    """Records that were deleted before a group had read them. `records` only grows while `id` stays the same."""

    id: str
    group: str
    topic: str
    records: int
    is_due: bool = True  # the loss of an undeclared group is reported only if the group returns


class Gap(msgspec.Struct, frozen=True):
    """The offsets between a group's position and the start of a partition in an external cluster."""

    id: str
    group: str
    topic: str
    first: int
    end: int


class Skip(msgspec.Struct, frozen=True, order=True):
    """A group has moved past records that an external cluster may have deleted before it read them."""

    group: str
    topic: str


class Risk(msgspec.Struct, frozen=True, order=True):
    """A declared reader is so far behind that a limit threatens its records. With `passed`, some are deleted."""

    group: str
    topic: str
    limit: Literal["time", "size", "passed"]


class RetentionReport(msgspec.Struct, frozen=True):
    """The content of the file."""

    losses: list[Loss] = []
    gaps: list[Gap] = []
    skips: list[Skip] = []
    risks: list[Risk] = []
    trimmed: list[str] = []  # topics whose consumed records were recently deleted to free space
    refusing: dict[str, list[str]] = {}  # by topic that refuses writes, the readers whose backlog fills the disk


def read_report(home: Path) -> RetentionReport:
    """The latest report; an empty one if the file is missing or corrupt. Raises OSError."""
    try:
        return msgspec.json.decode(read_file(home / Layout.BROKER_RETENTION), type=RetentionReport)
    except FileNotFoundError, msgspec.DecodeError:
        return RetentionReport()
