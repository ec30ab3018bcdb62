"""The health history can be read for any minute of a day, even after corruption."""

import asyncio
from pathlib import Path

import pytest

from headworks.errors import NotFound
from headworks.model.health.tree import HealthPart, HealthReport, HealthState
from headworks.system.journals.health_history import HealthHistory

BEGIN = 1_800_000_000.0
MINUTES = 600


def report(minute: int) -> HealthReport:
    parts = [HealthPart("a", "a", HealthState.OK, f"minute {minute} {'x' * 100}")]
    return HealthReport("test", BEGIN + 60 * minute, HealthState.OK, f"minute {minute}", parts=parts)


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    history = HealthHistory(tmp_path / "health")
    for minute in range(MINUTES):
        history.put(report(minute))
    history.close()
    return tmp_path / "health"


async def read(folder: Path, *at: float) -> list[str]:
    history = HealthHistory(folder)
    reports = []
    for each in at:
        try:
            reports.append((await history.at(each)).reason)
        except NotFound:
            reports.append("")
    return reports


def test_health_history_survives_a_restart(folder: Path) -> None:
    reports = asyncio.run(read(folder, *(BEGIN + 60 * minute + 30 for minute in range(0, MINUTES, 7))))
    assert reports == [f"minute {minute}" for minute in range(0, MINUTES, 7)]


def test_a_time_outside_the_history_has_no_report(folder: Path) -> None:
    assert asyncio.run(read(folder, BEGIN - 1, BEGIN + 60 * MINUTES + 600)) == ["", ""]
    assert asyncio.run(read(folder / "nothing", BEGIN)) == [""]


def test_a_damaged_byte_loses_only_its_minute(folder: Path) -> None:
    log = next(file for file in folder.glob("*.log") if file.stat().st_size)
    data = bytearray(log.read_bytes())
    data[len(data) // 2] ^= 0xFF
    log.write_bytes(data)
    reports = asyncio.run(read(folder, *(BEGIN + 60 * minute for minute in range(MINUTES))))
    wrong = [minute for minute in range(MINUTES) if reports[minute] != f"minute {minute}"]
    assert len(wrong) == 1
    assert reports[wrong[0]] == f"minute {wrong[0] - 1}"  # the previous report still applies


def test_health_history_needs_under_400_bytes_a_minute(folder: Path) -> None:
    assert sum(file.stat().st_size for file in folder.iterdir()) < MINUTES * 400
