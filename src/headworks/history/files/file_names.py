"""The names of a stage's Parquet files. Pure.

    archive-000000042.parquet               an original file, in arrival order; on S3, it may be in `date=DAY/`
    archive+2026-03-02-000000001.parquet    merged rows of one UTC day, sorted by key and time
    archive+recomputed-000000043.parquet    results of `hw stage recompute`

Other writers of the same stage add a tag to the prefix (`connector_api/claims.py`).
"""

import re
from collections.abc import Iterable
from datetime import date, timedelta
from typing import NamedTuple

from headworks.connector_api.claims import TAG

RECOMPUTED = "+recomputed"
DAY_MS = 86_400_000
_EPOCH = date(1970, 1, 1)
DAY_MAX = (date.max - _EPOCH).days


class FileName(NamedTuple):
    """`writer` is empty, a tag or `RECOMPUTED`. Only merged files have a `day`."""

    text: str
    partition: str
    writer: str
    day: str
    number: int

    @property
    def is_original(self) -> bool:
        """Whether the running stage wrote it."""
        return not self.day and self.writer != RECOMPUTED


def day_of(timestamp_ms: int) -> str:
    """The UTC date, clamped to the years 1970 to 9999."""
    return str(_EPOCH + timedelta(min(max(timestamp_ms // DAY_MS, 0), DAY_MAX)))


def day_period(day: str) -> range:
    """The timestamps of a UTC date."""
    start_ms = (date.fromisoformat(day) - _EPOCH).days * DAY_MS
    return range(start_ms, start_ms + DAY_MS)


def stage_names(prefix: str, names: Iterable[str]) -> list[FileName]:
    """The names that belong to a stage, sorted. A writer's merged files precede its original ones."""
    pattern = re.compile(
        rf"(?P<partition>date=[\d-]+/|){re.escape(prefix)}(?P<writer>{TAG.pattern}|{re.escape(RECOMPUTED)}|)"
        r"(\+(?P<day>\d{4}-\d\d-\d\d))?-(?P<number>\d+)\.parquet"
    )
    return [
        FileName(match[0], match["partition"], match["writer"], match["day"] or "", int(match["number"]))
        for match in filter(None, map(pattern.fullmatch, sorted(names)))
    ]


def tags_after(prefix: str, names: Iterable[str]) -> set[str]:
    """The tags of writers that follow a prefix in these names."""
    return {match[0] for name in names if name.startswith(prefix) and (match := TAG.match(name, len(prefix)))}
