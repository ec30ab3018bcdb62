"""The simulated pumping station behaves realistically."""

from __future__ import annotations

import random

import pytest

from plant import INFLOW_M3H, RIM_M, START_M, STORM_S, Plant, step, to_registers


def futures(seed: int, plant: Plant | None = None, steps: int = 400) -> list[Plant]:
    chance, seen = random.Random(seed), [plant or Plant()]
    for _ in range(steps):
        seen.append(step(seen[-1], 10.0, chance))
    return seen


@pytest.mark.parametrize("seed", range(5))
def test_on_an_ordinary_day_the_pump_keeps_the_level(seed: int) -> None:
    seen = futures(seed)
    assert {plant.pump_on for plant in seen} == {True, False}
    assert all(0.5 < plant.level_m < START_M + 0.6 for plant in seen)
    assert all(
        0 <= plant.flow_m3h < 160 and 0 <= plant.pressure_bar < 5 and 10 < plant.temperature_c < 110 for plant in seen
    )


def test_a_storm_fills_the_tank_but_not_above_its_rim() -> None:
    seen = futures(1, Plant(storm_left_s=STORM_S))
    assert 3.0 < max(plant.level_m for plant in seen) <= RIM_M
    assert seen[-1].inflow_m3h < INFLOW_M3H * 1.5


def test_a_clogged_pump_gets_hot_and_moves_less() -> None:
    free, clogged = (
        futures(2, Plant(level_m=2.4), 30)[-1],
        futures(2, Plant(level_m=2.4, pump_on=True, clogged=0.6), 30)[-1],
    )
    assert clogged.temperature_c > free.temperature_c + 15
    assert clogged.flow_m3h < free.flow_m3h


def test_the_same_seed_gives_the_same_simulation() -> None:
    assert futures(3) == futures(3) != futures(4)


def test_registers_hold_scaled_values() -> None:
    plant = Plant(level_m=1.234, flow_m3h=139.96, pressure_bar=2.1, temperature_c=57.04, pump_on=True)
    numbers = to_registers(plant)
    assert numbers == [1234, 1400, 2100, 570, 1]
