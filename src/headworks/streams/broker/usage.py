"""Usage of the embedded broker's limits and user quotas, published in `runtime/broker/usage`.

The broker replaces it every few seconds if it has changed. `hw topic limits` and the metrics read it.
Read next: `quotas.py`.
"""

from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.home import Layout
from headworks.native.files import read_file


class Limit(msgspec.Struct, frozen=True):
    """`name`: connections, tls_connections or partitions."""

    name: str
    used: int
    limit: int


class Quota(msgspec.Struct, frozen=True):
    """One user's `write` or `read` traffic.

    `quota` (None if unlimited) and `rate` are in bytes per second. `bytes` and `delayed_s` count from broker startup.
    """

    user: str
    direction: str
    quota: int | None
    rate: int
    bytes: int
    delayed_s: float


class Usage(msgspec.Struct, frozen=True):
    """The content of the file."""

    limits: list[Limit] = []
    quotas: list[Quota] = []
    schema: str = "hw.limits/1"


def read_usage(home: Path) -> Usage:
    """The broker's latest usage report, or an empty one if there is none."""
    try:
        return msgspec.json.decode(read_file(home / Layout.BROKER_USAGE), type=Usage)
    except OSError, msgspec.DecodeError:
        return Usage()


class UsageFile:
    """Writes the usage file when its content changes."""

    def __init__(self, home: Path) -> None:
        self._path = home / Layout.BROKER_USAGE
        self._written: Usage | None = None

    def write(self, usage: Usage) -> None:
        """Ignores errors, since a full disk and descriptor exhaustion are reported elsewhere."""
        if usage != self._written:
            with suppress(OSError):
                files.replace(self._path, msgspec.json.encode(usage), durable=False)
                self._written = usage
