"""`hw down` reports an archive that its stage could not write in time, and the next start writes it."""

import os
import re
import signal

import pyarrow.parquet as pq
import pytest

from headworks.streams.address import bootstrap_of
from support.cli import Site, site
from support.stages import produce, running_process
from support.waiting import wait_for

pytestmark = pytest.mark.slow
PLATFORM = 'topics: {raw: {}}\nstages: {history: {from: raw, to: "parquet:archive/"}}\n'
RECORDS = [{"n": 1}, {"n": 2}, {"n": 3}]
WARNING = "history stopped before its archive"


def wait_until_buffered(here: Site) -> None:
    wait_for(lambda: re.search(r"stage_delivered_records_total{.*} 3", here.hw("metrics").out), "the records")


def archived(here: Site) -> list[int]:
    files = sorted(here.root.glob("**/archive/*.parquet"))
    return [row["n"] for path in files for row in pq.read_table(path).to_pylist()]


@pytest.mark.parametrize("fault", ["suspended worker", "blocked write"])
def test_an_unwritten_archive_is_reported_and_written_by_the_next_start(fault: str) -> None:
    with site() as here:
        here.up(PLATFORM)
        produce(bootstrap_of(str(here.home), "embedded"), "raw", RECORDS)
        wait_until_buffered(here)
        worker = running_process(here.until("history", "ready")["pid"])
        (directory,) = here.root.glob("**/archive")
        pipe = directory / ".history.corrections"
        if fault == "suspended worker":
            os.kill(worker, signal.SIGSTOP)
        else:  # opening a pipe blocks, like a stalled disk
            os.mkfifo(pipe)
        assert WARNING in here.hw("down").good().err
        pipe.unlink(missing_ok=True)
        if fault == "blocked write":
            assert "the next start writes the rest" in here.hw("logs", "history").out
        assert archived(here) == []
        here.up(PLATFORM)
        wait_until_buffered(here)
        assert "warning" not in here.hw("down").good().err
        assert archived(here) == [1, 2, 3]
