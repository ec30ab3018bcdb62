"""Targets whose paths are known only when the stage starts."""

import sqlite3
from contextlib import closing, suppress

from support.cli import site
from support.waiting import wait_for

STAGES = """
topics: {raw: {}}
stages:
  table: {data: true, from: raw, to: "sqlite:${data_dir}/plant.db?table=raw"}
  files: {data: true, from: raw, to: "parquet:${data_dir}/archive?every=1s"}
"""


def test_a_stage_writes_to_its_data_directory_also_after_a_restore_elsewhere():
    with site() as here, site() as other:

        def stored(platform):
            path = platform.home / "volumes/main/table/plant.db"
            with suppress(sqlite3.Error), closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as database:
                return [n for (n,) in database.execute("select n from raw")]

        def archived(platform):
            return platform.hw("query", "select n from files order by n", "--csv").out.split()[1:]

        here.up(STAGES)
        here.hw("topic", "produce", "raw", '{"n": 1}').good()
        wait_for(lambda: stored(here) == [1] and archived(here) == ["1"])
        here.hw("down").good()
        here.hw("backup", backup := str(here.root / "backup.tar.gz")).good()
        other.hw("restore", backup).good()
        other.hw("up", "--wait").good()
        other.hw("topic", "produce", "raw", '{"n": 2}').good()
        wait_for(lambda: 2 in (stored(other) or ()) and "2" in archived(other))
        assert (stored(other), archived(other)) == ([1, 2], ["1", "2"])
