"""The two archives of the orders. Both merge their days; `lake` keeps every row, and `recent` has a retention."""

from random import Random
from typing import Any

import pyarrow.parquet as pq

from headworks.history.files.storage import DirectoryStorage
from support.endurance.checker import Copy
from support.endurance.world import World
from support.fake_clock import DAY
from support.waiting import wait_for

KEPT_S = 3 * DAY  # the retention, less the ten days by which a wrong clock may date a record, and a margin


def _stored(world: World, stage: str, *columns: str) -> list[dict[str, Any]]:
    """The rows that have a value in the first column."""
    storage = DirectoryStorage(world.server.folder / stage, stage)
    with storage.reading():
        tables = [pq.ParquetFile(file.location).read(list(columns)) for file in storage.list_files()]
    return [row for table in tables for row in table.to_pylist() if row.get(columns[0]) is not None]


def _rows(world: World, stage: str) -> list[tuple[str, float]]:
    return [(row["id"], row["time"].timestamp()) for row in _stored(world, stage, "id", "time")]


def change_history(world: World, random: Random, node: str) -> None:
    """Load and correct readings between the live orders. The new column makes the load rewrite every file."""

    def change(command: str, *options: str) -> Any:
        return wait_for(lambda: world.hw(node, "topic", command, "orders", *options, "--yes", "--json").good()).json

    export, now = world.server.folder / "export.csv", round(world.now())
    export.write_text("time,kwh\n" + "".join(f"{now - day * round(DAY)},{day + 1}\n" for day in range(4)))
    change("load", str(export), "--key", "old")
    assert not change("load", str(export), "--key", "old")["has_effect"]
    change("correct", "--from", "earliest", "--key", "old", "--set", "key = 'new'", "--set", "kwh = kwh / 2")
    change("correct", "--from", "earliest", "--where", "kwh = 1", "--delete")
    deletion = change("correct", "--from", "earliest", "--key", "new", "--delete")
    change("correct", "--undo", str(deletion["number"]))
    world.loaded_readings = [("new", 0.5), ("new", 1.5), ("new", 2.0)]
    if random.random() < 0.5:
        world.machines[node].cut()
        world.boot(node)


def wrong_readings(world: World) -> list[str]:
    stored = sorted((row["key"], row["kwh"]) for row in _stored(world, "lake", "kwh", "key"))
    return [] if stored == world.loaded_readings else [f"the lake has {stored} instead of {world.loaded_readings}"]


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
