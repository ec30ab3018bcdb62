"""The configuration on the page about Telegraf, with the real program."""

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from support.cli import site
from support.docs import blocks
from support.waiting import wait_for

PAGE = Path(__file__).parents[2] / "docs/devices/telegraf.md"


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("telegraf") is None, reason="needs telegraf in PATH")
def test_telegraf_metrics_reach_the_table_and_its_configuration_is_reloaded() -> None:
    texts = {block.language: block.text for block in reversed(list(blocks(PAGE)))}  # the first of each
    with site() as here:

        def rows() -> list[tuple[str, float]]:
            with closing(sqlite3.connect(f"file:{here.folder}/plant.db?mode=ro", uri=True)) as plant:
                return plant.execute("select key, load from loads").fetchall()

        (here.folder / "platform.yaml").write_text(texts["yaml"])
        (here.folder / "telegraf.conf").write_text(texts["toml"])
        here.hw("up", str(here.folder), "--wait").good()
        assert all(host and load >= 0 for host, load in wait_for(rows, "the first rows", timeout_s=90))
        pid = here.units()["telegraf"]["pid"]
        agent = '[agent]\nhostname = "other"\ninterval = "1s"\nflush_interval = "1s"\n'
        (here.folder / "telegraf.conf").write_text(agent + texts["toml"])
        wait_for(lambda: "other" in dict(rows()), "rows of the new configuration")
        assert here.units()["telegraf"]["pid"] == pid
