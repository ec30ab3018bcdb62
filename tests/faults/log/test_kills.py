"""Kills, pauses and power cuts of the log engine under write load, and tests of the checker itself.

The long run: LOG_KILLS=5000 pytest tests/faults/log/test_kills.py --timeout 0
"""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.disks import mounted
from support.log_victim import COMPACTING, EAGER
from support.log_workload import Station
from support.sizes import FIRST_SEED, size

KILLS = size("LOG_KILLS", 120)
COMPACTED_KILLS = size("COMPACTED_KILLS", 15)  # each checks the whole history
pytestmark = pytest.mark.timeout(0 if KILLS > 1000 else 600)


def test_repeated_sigkill_causes_no_loss_duplicates_or_reordering(tmp_path: Path) -> None:
    with Station(tmp_path, seed=FIRST_SEED + KILLS) as station:
        for _ in range(KILLS):
            station.live(kill_after=station.chance.choice([0, 1, 5, 30, 100]))
        assert station.judge() == []
        assert sum(len(history.sent) for history in station.histories) > 20 * KILLS


def test_power_cuts_and_pauses_lose_nothing_acknowledged(tmp_path: Path) -> None:
    with Station(tmp_path, seed=FIRST_SEED + KILLS + 1) as station:
        for _ in range(KILLS // 3):
            pid = station.start()
            station.work(station.chance.choice([0, 5, 50]))
            station.pause(pid)
            station.work(station.chance.choice([0, 10]))
            station.kill(pid)
            station.cut_power()
        assert station.judge() == []


def test_sigkill_during_compaction_loses_no_live_record(tmp_path: Path) -> None:
    with Station(tmp_path, flaw=COMPACTING, seed=FIRST_SEED + KILLS + 2) as station:
        for _ in range(COMPACTED_KILLS):
            station.live(kill_after=station.chance.choice([0, 5, 30, 100]))
        assert station.judge() == []
        states = [json.loads(path.read_text()) for path in tmp_path.glob("data/*/state.json")]
        assert any(state["cleaned_to"] > 0 for state in states), "nothing was ever compacted"


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A disk of 4 MB of its own."""
    with mounted(tmp_path, "size=4m"):
        yield tmp_path


def test_a_full_disk_refuses_writes_and_then_recovers(small_disk: Path) -> None:
    ballast = [small_disk / str(number) for number in range(2)]
    for path in ballast:
        path.write_bytes(bytes(1_000_000))
    with Station(small_disk / "home") as station:
        for path in ballast:
            pid = station.start()
            station.fill_disk()
            path.unlink()
            station.try_again()
            station.work(50)
            station.kill(pid)
        assert station.judge() == []


@pytest.mark.parametrize(
    ("flaw", "found"),
    [
        ("credulous", "duplicated"),
        ("forgetful", "lost"),
        ("hasty", "aborted read"),
        ("reordering", "reordered"),
        (EAGER, "lost"),
    ],
)
def test_the_checker_finds_a_bad_engine(tmp_path: Path, flaw: str, found: str) -> None:
    with Station(tmp_path, flaw=flaw) as station:
        while not any(found in problem for problem in station.judge()):
            assert station.lives < 200, f"200 lives, and nothing is {found}"
            for _ in range(5):
                station.live(kill_after=40)
                if flaw == EAGER:
                    station.cut_power()
