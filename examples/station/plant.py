"""A simulation of a sewage pumping station, advanced by `step`.

Sewage flows into a tank, most of it in the morning and the evening. When the level reaches START_M, the pump starts and
drains the tank to its stop level, a setpoint. Heavy rain exceeds the pump's capacity. Now and then a rag clogs the
pump, which reduces the flow and heats the motor.

`past` simulates the days before the station's start. history.py loads them, and plc.py continues from their end.
"""

import math
import random
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace

START_M, RIM_M = 2.4, 4.0
PUMP_M3H = 140.0
HOUR_S, DAY_S = 3600, 86_400
PAST_S, PAST_STEP_S = 5 * DAY_S, 60
RAINS = {86: 110.0, 61: 160.0, 38: 90.0, 15: 190.0}  # by hours before the start: the inflow, in m³/h
RAIN_S, CLOG_S = 1.5 * HOUR_S, 25 * 60.0


@dataclass(frozen=True, slots=True)
class Plant:
    """One tank and its pump at one instant."""

    area_m2: float
    sewage_m3h: float  # the daily mean
    at: float = 0.0
    level_m: float = 1.6
    stop_level_m: float = 0.8
    running: bool = False
    flow_m3h: float = 0.0  # out, through the pump
    pressure_bar: float = 0.3
    temperature_c: float = 16.0  # of the pump's motor
    rain_m3h: float = 0.0
    rain_left_s: float = 0.0
    clog_left_s: float = 0.0


STATIONS = {1: Plant(60.0, 52.0), 2: Plant(75.0, 44.0), 3: Plant(36.0, 60.0)}  # by Modbus unit ID
REGISTERS = 6  # see `to_registers`
STOP_LEVEL = 5  # the address of the setpoint, in centimetres
STORM = REGISTERS  # the address of a write-only register


def step(plant: Plant, seconds: float, chance: random.Random) -> Plant:
    """Advance the simulation by up to a minute. The result is deterministic for a given random seed."""
    running = plant.level_m > plant.stop_level_m if plant.running else plant.level_m >= START_M
    clog_left_s = max(0.0, plant.clog_left_s - seconds)
    if chance.random() < seconds / (12 * HOUR_S) and running:
        clog_left_s = CLOG_S
    clogged = 0.35 if clog_left_s else 0.0

    # Flow and pressure follow the pump within seconds, and the motor's heat within minutes.
    suction = plant.level_m - START_M  # a fuller tank helps the pump
    flow = _towards(plant.flow_m3h, (PUMP_M3H + 5 * suction) * (1 - clogged) if running else 0.0, seconds, 4)
    pressure = _towards(plant.pressure_bar, 2.1 + 0.1 * suction + 1.6 * clogged if running else 0.3, seconds, 3)
    ambient_c = 15 + 3 * _daily(plant.at, peak_hour=15)
    heat = _towards(plant.temperature_c, ambient_c + (42 + 70 * clogged if running else 0), seconds, 600)

    demand = 1 + 0.35 * _daily(plant.at, peak_hour=14) + 0.25 * _daily(plant.at, peak_hour=8, per_day=2)
    inflow = max(plant.sewage_m3h * demand, plant.rain_m3h if plant.rain_left_s else 0) * chance.gauss(1, 0.1)
    level = plant.level_m + (inflow - flow) / HOUR_S * seconds / plant.area_m2
    return replace(
        plant,
        at=plant.at + seconds,
        level_m=min(max(level, 0.0), RIM_M),
        running=running,
        flow_m3h=max(0.0, flow + chance.gauss(0, 0.5) * (flow > 10)),
        pressure_bar=max(0.0, pressure + chance.gauss(0, 0.008)),
        temperature_c=heat,
        rain_left_s=max(0.0, plant.rain_left_s - seconds),
        clog_left_s=clog_left_s,
    )


def with_rain(plant: Plant, rain_m3h: float) -> Plant:
    """Begin a rain, which raises the inflow to this rate for RAIN_S."""
    return replace(plant, rain_m3h=rain_m3h, rain_left_s=RAIN_S)


def past(unit_id: int, now: float) -> Iterator[Plant]:
    """The state at each minute up to now. Two programs that start in the same hour get the same values."""
    plant, chance = replace(STATIONS[unit_id], at=now // HOUR_S * HOUR_S - PAST_S), random.Random(unit_id)
    for left_s in range(PAST_S, 0, -PAST_STEP_S):
        if left_s % HOUR_S == 0 and left_s // HOUR_S in RAINS:
            plant = with_rain(plant, RAINS[left_s // HOUR_S])
        plant = step(plant, PAST_STEP_S, chance)
        yield replace(plant, at=now - left_s + PAST_STEP_S)


def _daily(at: float, peak_hour: float, per_day: int = 1) -> float:
    """A wave between -1 and 1 in local time."""
    return math.cos(2 * math.pi * per_day * (at - time.timezone - peak_hour * HOUR_S) / DAY_S)


def _towards(now: float, goal: float, seconds: float, time_constant_s: float) -> float:
    return goal + (now - goal) * math.exp(-seconds / time_constant_s)


def to_registers(plant: Plant) -> list[int]:
    """The holding registers from address 0, which the stage `pumps` scales back."""
    values = plant.level_m * 1000, plant.flow_m3h * 10, plant.pressure_bar * 1000, plant.temperature_c * 10
    return [*map(round, values), int(plant.running), round(plant.stop_level_m * 100)]
