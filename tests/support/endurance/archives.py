"""The two archives of the orders. Both merge their days; `lake` keeps every row, and `recent` has a retention."""

from __future__ import annotations

import pyarrow.parquet as pq

from headworks.history.files.storage import DirectoryStorage
from support.endurance.checker import Copy
from support.endurance.world import World
from support.fake_clock import DAY

KEPT_S = 3 * DAY  # the retention, less the ten days by which a wrong clock may date a record, and a margin


def _rows(world: World, stage: str) -> list[tuple[str, float]]:
    storage = DirectoryStorage(world.server.folder / stage, stage)
    with storage.reading():
        tables = [pq.ParquetFile(file.location).read(["id", "time"]) for file in storage.list_files()]
    return [(row["id"], row["time"].timestamp()) for table in tables for row in table.to_pylist()]


def in_lake(world: World) -> list[Copy]:
    return [Copy(record) for record, _ in _rows(world, "lake")]


def in_recent(world: World) -> list[Copy]:
    """A record that may have expired counts as present."""
    kept = [record for record, _ in _rows(world, "recent")]
    old = {record for record, time in _rows(world, "lake") if not 0 <= world.now() - time < KEPT_S}
    return list(map(Copy, [*kept, *old.difference(kept)]))


def unmerged(world: World) -> list[str]:
    return [] if any(world.server.folder.glob("lake/lake*+2*.parquet")) else ["no day of the lake was merged"]


def describe(world: World) -> str:
    return ", ".join(f"{stage} has {len(_rows(world, stage))} rows" for stage in ("lake", "recent"))
