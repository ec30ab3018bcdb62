"""The true age of timestamps across clock steps and boots."""

import time
from pathlib import Path

import msgspec
import pytest

from headworks.foundation.timeline import (
    DOWNTIME_SETTLE_S,
    PERIODS_MAX,
    SETTLE_S,
    Moment,
    Sample,
    Timeline,
    advance,
    sample_clocks,
)
from headworks.home import Layout
from headworks.system.clock_monitor import clock_conditions

HOUR, DAY, YEAR = 3600.0, 86_400.0, 365 * 86_400.0
START = 1_800_000_000.0


class Machine:
    """Clocks that a test moves, and the ledger that results."""

    def __init__(self, synchronised: bool = False) -> None:
        self.sample = Sample("0", 100.0, START, synchronised)
        self.now = advance(None, self.sample)

    def _set(self, **changes: object) -> float:
        self.sample = self.sample._replace(**changes)
        self.now = advance(self.now, self.sample)
        return self.sample.wall

    def run(self, seconds: float) -> float:
        return self._set(uptime_s=self.sample.uptime_s + seconds, wall=self.sample.wall + seconds)

    def step(self, seconds: float) -> float:
        return self._set(wall=self.sample.wall + seconds)

    def boot(self, wall: float, synchronised: bool = False) -> float:
        return self._set(boot_id=str(int(self.sample.boot_id) + 1), uptime_s=0.0, wall=wall, synchronised=synchronised)


def test_time_passes_when_both_clocks_advance() -> None:
    machine = Machine()
    wall = machine.run(30 * DAY)
    assert machine.now.age_s(START) == 30 * DAY
    assert machine.now.age_s(START - YEAR) == YEAR + 30 * DAY
    assert machine.now.cutoff(7 * DAY) == wall - 7 * DAY
    assert machine.now.settles_in_s == 0


@pytest.mark.parametrize("was_synchronised", [False, True])
def test_a_step_away_from_a_synchronised_clock_leaves_a_false_gap(was_synchronised: bool) -> None:
    machine = Machine(was_synchronised)
    machine.sample = machine.sample._replace(synchronised=False)  # as the kernel does when the clock is set
    wall = machine.step(2 * YEAR)
    machine.run(DAY)
    assert machine.now.false_gap == ((START, wall) if was_synchronised else None)
    assert advance(machine.now, machine.sample._replace(synchronised=True)).false_gap is None
    machine.step(-2 * YEAR)
    assert machine.now.false_gap is None


@pytest.mark.parametrize("step_s", [8 * DAY, 2 * YEAR, -2 * YEAR, -START])
def test_a_step_ages_nothing_and_expiry_resumes(step_s: float) -> None:
    machine = Machine()
    machine.run(60)
    after = machine.step(step_s)
    assert machine.now.age_s(START) == 60
    assert machine.now.cutoff(DAY) <= min(START, after)
    assert machine.now.settles_in_s == SETTLE_S
    wall = machine.run(2 * DAY)
    assert (machine.now.age_s(START), machine.now.age_s(after)) == (2 * DAY + 60, 2 * DAY)
    assert machine.now.cutoff(DAY) == wall - DAY
    assert machine.now.settles_in_s == 0


def test_a_timestamp_from_an_excursion_has_its_true_age() -> None:
    machine = Machine()
    machine.step(2 * YEAR)
    written = machine.run(10)
    machine.step(-2 * YEAR)
    machine.run(DAY)
    assert machine.now.age_s(written) == DAY
    wall = machine.run(2 * YEAR - DAY - 1)
    assert machine.now.age_s(wall + 1) <= 0  # the same reading again, now from a client


def test_a_future_timestamp_of_unknown_origin_ages_too() -> None:
    machine = Machine()
    machine.run(DAY)
    assert machine.now.age_s(START + YEAR) == DAY


def test_records_of_a_stale_boot_survive_the_correction() -> None:
    machine = Machine()
    machine.boot(START)
    written = machine.run(60)
    machine.step(8 * DAY)
    machine.run(2 * HOUR)
    assert machine.now.age_s(written) == 2 * HOUR
    assert machine.now.cutoff(7 * DAY) < START


def test_downtime_counts_once_the_clock_is_stable_or_synchronised() -> None:
    machine = Machine()
    machine.boot(START + 8 * DAY)
    assert machine.now.age_s(START) == 0
    machine.run(DOWNTIME_SETTLE_S)
    assert machine.now.age_s(START) == 8 * DAY + DOWNTIME_SETTLE_S
    assert len(machine.now.periods) == 1

    machine = Machine(synchronised=True)
    machine.boot(START + 8 * DAY, synchronised=True)
    assert (machine.now.age_s(START), machine.now.settles_in_s) == (8 * DAY, 0)


def test_a_boot_in_the_future_is_no_downtime_if_it_is_corrected() -> None:
    machine = Machine()
    machine.boot(START + 2 * YEAR)
    machine.step(-2 * YEAR + HOUR)
    machine.run(DAY)
    assert machine.now.age_s(START) == DAY + HOUR


def test_a_correction_between_two_boots_is_no_downtime() -> None:
    machine = Machine()
    machine.boot(0.0)
    written = machine.run(60)
    assert machine.now.stale_until == START
    machine.boot(START + DAY)
    machine.run(2 * HOUR)
    assert (machine.now.age_s(written), machine.now.stale_until) == (2 * HOUR, None)


def test_data_expires_on_a_machine_that_boots_in_1970_every_day() -> None:
    machine = Machine()
    for day in range(PERIODS_MAX):
        machine.boot(0.0)
        machine.step(START + day * DAY)
        machine.run(DAY)
    assert len(machine.now.periods) == PERIODS_MAX
    assert machine.now.age_s(machine.now.wall - 8.5 * DAY) == 8.5 * DAY
    assert machine.now.age_s(START) > 90 * DAY


def test_a_reader_sees_a_step_that_was_not_recorded(tmp_path: Path) -> None:
    sample = sample_clocks()
    before_step = advance(None, sample._replace(wall=sample.wall - YEAR))
    (tmp_path / Layout.SYSTEM_FOLDER).mkdir(parents=True)
    (tmp_path / Layout.TIMELINE).write_bytes(msgspec.json.encode(before_step))
    assert Timeline(tmp_path).now().age_s(before_step.wall) < HOUR
    Timeline(tmp_path).record()
    assert Timeline(tmp_path).now().cutoff(DAY) < before_step.wall


@pytest.mark.parametrize("content", [b"", b"{", b'{"wall": 1, "periods": []}'])
def test_without_a_ledger_the_clock_is_trusted(tmp_path: Path, content: bytes) -> None:
    (tmp_path / Layout.SYSTEM_FOLDER).mkdir(parents=True)
    (tmp_path / Layout.TIMELINE).write_bytes(content)
    assert Timeline(tmp_path).now().age_s(time.time() - DAY) == pytest.approx(DAY, abs=HOUR)
    assert Moment.at(START).cutoff(DAY) == START - DAY


@pytest.mark.parametrize(
    ("downtime_s", "synchronised", "ids"), [(YEAR, False, ["clock:downtime"]), (YEAR, True, []), (3 * DAY, False, [])]
)
def test_a_long_unconfirmed_downtime_is_reported_before_it_counts(downtime_s, synchronised, ids) -> None:
    machine = Machine(synchronised=True)
    machine.boot(START + downtime_s, synchronised)
    machine.run(DOWNTIME_SETTLE_S - 1)
    assert [condition.id for condition in clock_conditions(machine.now)] == ids
    machine.run(1)
    assert not list(clock_conditions(machine.now))
