"""A simulation of the pumping station, advanced by `step`.

Rain and sewage flow into a tank. When the level reaches START_M, the pump starts and drains the tank to STOP_M.
Occasionally a storm multiplies the inflow, or a rag clogs the pump, which reduces the flow and heats the motor.

REGISTERS is the Modbus register map, served by plc.py and read by the stage `pumps`.
"""

import math
import random
from dataclasses import dataclass, replace

AREA_M2 = 5.0
START_M, STOP_M, RIM_M = 2.4, 0.8, 4.0
INFLOW_M3H = 55.0  # on an ordinary day
PUMP_M3H = 140.0
AMBIENT_C = 16.0
STORM_S = 900.0
STEP_S_MAX = 1.0


@dataclass(frozen=True, slots=True)
class Plant:
    """The state at one instant."""

    level_m: float = 1.6
    inflow_m3h: float = INFLOW_M3H
    flow_m3h: float = 0.0  # out, through the pump
    pressure_bar: float = 0.3
    temperature_c: float = 30.0  # of the pump's motor
    pump_on: bool = False
    clogged: float = 0.0  # 0 is free, 1 is blocked
    storm_left_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Register:
    """A Modbus register that holds the value times `scale` as an integer."""

    name: str
    unit: str
    scale: int


# In address order, starting at 0. STORM is write-only.
REGISTERS = (
    Register("level", "m", 1000),
    Register("flow", "m³/h", 10),
    Register("pressure", "bar", 1000),
    Register("temperature", "°C", 10),
    Register("pump", "on", 1),
)
STORM = len(REGISTERS)


def step(plant: Plant, seconds: float, chance: random.Random, step_s_max: float = STEP_S_MAX) -> Plant:
    """Advance the simulation by a number of seconds. The result is deterministic for a given random seed."""
    while seconds > 0:
        part = min(seconds, step_s_max)
        plant, seconds = _small_step(plant, part, chance), seconds - part
    return plant


def _small_step(plant: Plant, dt: float, chance: random.Random) -> Plant:
    pump_on = plant.level_m > STOP_M if plant.pump_on else plant.level_m >= START_M
    clogged = _clogged(plant, dt, chance)

    usual = INFLOW_M3H * (4.5 if plant.storm_left_s > 0 else 1.0)
    inflow = plant.inflow_m3h + (usual - plant.inflow_m3h) * dt / 60 + chance.gauss(0, 1.2) * math.sqrt(dt)
    inflow = max(0.0, inflow)

    # Flow and pressure follow the pump within seconds, the motor's heat within minutes.
    flow = _towards(plant.flow_m3h, PUMP_M3H * (1 - clogged) if pump_on else 0.0, dt, 4)
    pressure = _towards(plant.pressure_bar, 2.1 + 1.6 * clogged if pump_on else 0.3, dt, 3)
    heat = _towards(plant.temperature_c, 58 + 60 * clogged if pump_on else AMBIENT_C, dt, 240)
    level = plant.level_m + (inflow - flow) / 3600 * dt / AREA_M2
    return replace(
        plant,
        level_m=min(max(level, 0.0), RIM_M),
        inflow_m3h=inflow,
        flow_m3h=max(0.0, flow + chance.gauss(0, 0.4) * (flow > 1)),
        pressure_bar=max(0.0, pressure + chance.gauss(0, 0.008)),
        temperature_c=heat,
        pump_on=pump_on,
        clogged=clogged,
        storm_left_s=max(0.0, plant.storm_left_s - dt),
    )


def _clogged(plant: Plant, dt: float, chance: random.Random) -> float:
    """The pump clogs about once per two hours of operation and clears while idle."""
    if not plant.pump_on:
        return max(0.0, plant.clogged - dt / 300)
    return chance.uniform(0.3, 0.7) if chance.random() < dt / 7200 else plant.clogged


def _towards(now: float, goal: float, dt: float, time_constant_s: float) -> float:
    return goal + (now - goal) * math.exp(-dt / time_constant_s)


def to_registers(plant: Plant) -> list[int]:
    """Return the register values in the order of REGISTERS."""
    values = (plant.level_m, plant.flow_m3h, plant.pressure_bar, plant.temperature_c, float(plant.pump_on))
    return [round(value * register.scale) for value, register in zip(values, REGISTERS, strict=True)]
