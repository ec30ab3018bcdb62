"""The simulated pumping station behaves realistically, whenever it is started."""

import random
from dataclasses import replace
from itertools import pairwise

import pytest

from plant import DAY_S, HOUR_S, RIM_M, STATIONS, Plant, past, step, to_registers

NOW = 1_800_000_000
LIMIT_M = 3.0


@pytest.mark.parametrize("hour", [0, 7, 13, 19])
def test_the_last_day_has_pump_cycles_and_one_short_flood(hour: int) -> None:
    now, flooded_minutes = NOW + hour * HOUR_S, []
    for unit_id in STATIONS:
        day = [plant for plant in past(unit_id, now) if plant.at > now - DAY_S]
        assert day[-1].at == now and day[-1].level_m < 2.5
        assert 5 <= sum(after.running and not before.running for before, after in pairwise(day)) <= 20
        assert all(0.7 < plant.level_m <= RIM_M and 0 <= plant.flow_m3h < 160 for plant in day)
        assert all(0 <= plant.pressure_bar < 4 and 10 < plant.temperature_c < 90 for plant in day)
        flooded_minutes.append(sum(plant.level_m > LIMIT_M for plant in day))
    assert 0 < max(flooded_minutes) < 150


def test_the_controller_continues_the_history() -> None:
    *_, loaded = past(1, NOW + 20)
    *_, live = past(1, NOW + 10)
    assert replace(loaded, at=live.at) == live


def test_a_clogged_pump_gets_hot_and_moves_less() -> None:
    def later(plant: Plant) -> Plant:
        for _ in range(15):
            plant = step(plant, 60, random.Random(1))
        return plant

    full = replace(STATIONS[1], level_m=2.5)
    free, clogged = later(full), later(replace(full, clog_left_s=HOUR_S))
    assert clogged.temperature_c > free.temperature_c + 15
    assert clogged.flow_m3h < free.flow_m3h


def test_registers_hold_scaled_values() -> None:
    plant = Plant(1, 1, level_m=1.234, flow_m3h=139.96, pressure_bar=2.1, temperature_c=57.04, running=True)
    assert to_registers(plant) == [1234, 1400, 2100, 570, 1, 80]


def test_the_pump_stops_at_its_stop_level() -> None:
    draining = replace(STATIONS[1], level_m=1.1, running=True)
    assert step(draining, 1, random.Random(1)).running
    assert not step(replace(draining, stop_level_m=1.2), 1, random.Random(1)).running
