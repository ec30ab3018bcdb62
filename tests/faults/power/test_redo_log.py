"""Acknowledged commits survive real power cuts with the redo log.

The long run: REDO_CUTS=50 pytest tests/faults/power/test_redo_log.py --timeout 0
"""

import random
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.foundation import files
from headworks.home import Layout
from headworks.streams.log.record_batch import Record
from headworks.streams.log.redo_format import decode
from headworks.streams.log.segment import path_of
from support import platform_versions
from support.commit_workload import POINTS, read_partition
from support.inside import Inside
from support.power_cuts import Machine, machine
from support.racing_deletion import delete_before_next_fetch
from support.sizes import FIRST_SEED, size

CUTS = size("REDO_CUTS", 1)  # in each of the points
TESTS = platform_versions.ROOT / "tests"
KILLED = {-signal.SIGKILL, 128 + signal.SIGKILL}


@pytest.fixture
def box() -> Iterator[Machine]:
    with machine(400) as started:
        yield started


def run_workload(box: Machine, *point: str, home: Path | None = None) -> None:
    command = sys.executable, "-m", "support.commit_workload", home or box.home, box.folder / "acks"
    done = box.run(*command, *point, env={"PYTHONPATH": str(TESTS)})
    assert done.code in (KILLED if point else {0}), f"{point}: {done.err}"
    assert "corrupt" not in done.err and "damaged" not in done.err, done.err


def cut_with_records_only_in_the_redo_log(box: Machine) -> None:
    for seed in range(20):
        run_workload(box, "commit", str(seed))
        box.power_cycle()
        for extent in decode((box.home / Layout.REDO_LOG).read_bytes()).extents:
            segment = path_of(box.home / Layout.TOPICS / extent.partition, extent.base_offset)
            if extent.partition.startswith("plain") and segment.stat().st_size < extent.end_position:
                return
    pytest.fail("the segments were always complete")


def test_power_cuts_lose_and_repeat_nothing(box: Machine) -> None:
    chance = random.Random(FIRST_SEED)
    for point in [*POINTS] * CUTS:
        run_workload(box, point, str(chance.random()))
        share = chance.choice([0, 0.3, 0.7])
        for path in sorted((box.home / Layout.TOPICS).glob("*/*")):
            if chance.random() < share:  # the kernel writes files back in any order
                files.sync(path)
        box.power_cycle(journal=chance.random() < 0.5)
    run_workload(box)


def test_the_verification_tolerates_concurrent_retention(tmp_path: Path) -> None:
    with Inside(tmp_path) as inside, inside.cluster() as client:
        client.create_topic("trimmed", 1, {})
        for value in (b"0", b"1", b"2"):
            client.producer().append("trimmed", [Record(None, value)], 0)
        delete_before_next_fetch(client, ("trimmed", 0), 1)
        assert read_partition(client, "trimmed", 0) == [b"1", b"2"]


def test_a_backup_after_a_power_cut_is_complete_without_the_redo_log(box: Machine) -> None:
    box.up()
    box.hw("down").good()
    cut_with_records_only_in_the_redo_log(box)
    box.hw("backup", str(box.folder / "backup.tar")).good()
    restored = box.disk / "restored"
    box.hw("restore", str(box.folder / "backup.tar"), env={"HEADWORKS_HOME": str(restored)}).good()
    assert not (restored / Layout.REDO_LOG).exists()
    run_workload(box, home=restored)
