"""Acknowledged commits survive real power cuts, with the redo log and across a rollback to a version without it.

The long run: REDO_CUTS=50 pytest tests/faults/power/test_redo_log.py --timeout 0
"""

import os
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
from support.commit_workload import POINTS, SUSPENDED, read_partition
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


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The source directory of 0.2.0."""
    folder = tmp_path_factory.mktemp("old") / "0.2.0"
    if not platform_versions.earlier(folder, "bd649225"):
        pytest.skip("this clone has no history")
    return folder / "src"


def run_workload(box: Machine, *point: str, code: Path | None = None, home: Path | None = None) -> None:
    command = sys.executable, "-m", "support.commit_workload", home or box.home, box.folder / "acks"
    done = box.run(*command, *point, env={"PYTHONPATH": os.pathsep.join(map(str, filter(None, (code, TESTS))))})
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


def test_the_old_version_has_everything_after_a_stop_or_a_kill(box: Machine, old: Path) -> None:
    cut_with_records_only_in_the_redo_log(box)
    run_workload(box)
    box.power_cycle()
    run_workload(box, code=old)
    run_workload(box, "commit", "1")
    run_workload(box, code=old)
    box.power_cycle()
    run_workload(box)


def test_the_old_version_has_everything_after_a_power_cut_while_the_log_is_suspended(box: Machine, old: Path) -> None:
    run_workload(box, SUSPENDED, "0")
    box.power_cycle()
    run_workload(box, code=old)


def test_a_rollback_after_a_power_cut_replays_first(box: Machine, old: Path) -> None:
    cut_with_records_only_in_the_redo_log(box)
    suspend = "import sys, pathlib; from headworks.streams.log.recovery.redo_replay import suspend"
    box.run(sys.executable, "-c", f"{suspend}; suspend(pathlib.Path(sys.argv[1]))", box.home).good()
    box.power_cycle()
    run_workload(box, code=old)


def test_nothing_is_replayed_after_the_old_version_has_written(box: Machine, old: Path) -> None:
    def run(statement: str, **env: str) -> None:
        start = "import sys, pathlib; from headworks.streams.log.log import Log"
        record = "from headworks.streams.log.record_batch import Record"
        code = f"{start}; {record}\nwith Log.open(pathlib.Path(sys.argv[1])) as log: {statement}"
        box.run(sys.executable, "-c", code, box.home, env=env).good()

    def segments() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in (box.home / Layout.TOPICS).glob("*/*.log")}

    cut_with_records_only_in_the_redo_log(box)
    run("log.partition('rolled').write([Record(None, b'old')], now_ms=1)", PYTHONPATH=str(old))
    box.power_cycle()
    assert not (box.home / Layout.REDO_LOG).exists()
    before = segments()
    run("pass")
    assert segments() == before
