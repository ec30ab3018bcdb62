"""The gaps that a writer has recorded. Every commit repeats them in its metadata, beside the position.

So they are stored atomically with the position that causes them, and outlast merges, expiry and moved files.
"""

import msgspec
lazy import pyarrow as pa

from headworks.history.coverage import Gap
from headworks.history.files.original_files import Footer

RECORDED_GAPS = b"headworks.gaps"
RECORDED_GAPS_MAX = 100  # beyond these, the nearest ones are joined


class RecordedGaps(msgspec.Struct):
    """`reached_ms` is the time of the last record that the writer has stored; 0 if it is unknown."""

    gaps: list[Gap] = []
    reached_ms: int = 0

    @classmethod
    def of(cls, commit: pa.Schema | Footer) -> RecordedGaps:
        """Raises ValueError."""
        return msgspec.json.decode((commit.metadata or {}).get(RECORDED_GAPS, b"{}"), type=cls)

    @property
    def text(self) -> str:
        """The value of `RECORDED_GAPS`."""
        return msgspec.json.encode(self).decode()
