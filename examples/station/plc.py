"""Three simulated PLCs behind one Modbus TCP port. Each exposes a pump of plant.py as holding registers."""

import argparse
import asyncio
import random
import sys
import time
from dataclasses import replace
from typing import Any

from pymodbus.server import ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice

from plant import DAY_S, REGISTERS, STATIONS, STOP_LEVEL, STORM, past, step, to_registers, with_rain

STORM_M3H, STORM_LEVEL_M = 400.0, 3.2
STORM_SPEED = 150  # times real time, so that the tank fills within a minute


class Plc:
    """The plant and its clock. Its state is calculated at each request."""

    def __init__(self, unit_id: int) -> None:
        *_, self.plant = past(unit_id, time.time())
        self.chance = random.Random()
        self.is_stormy = False
        self.updated_at = time.monotonic()

    def update(self) -> None:
        now = time.monotonic()
        seconds, self.updated_at = min(now - self.updated_at, 60), now
        if self.chance.random() < seconds / DAY_S:  # it rains about once a day
            self.plant = with_rain(self.plant, self.chance.uniform(90, 200))
        self.plant = step(replace(self.plant, at=time.time()), seconds, self.chance)
        for _ in range(STORM_SPEED if self.is_stormy else 0):
            self.plant = step(with_rain(self.plant, STORM_M3H), seconds, self.chance)
            if self.plant.level_m > STORM_LEVEL_M:
                self.plant, self.is_stormy = with_rain(self.plant, 0), False
                break

    async def access(self, _function: int, _start: int, address: int, *more: Any) -> None:
        """Called by pymodbus before it responds to a request."""
        _count, registers, written = more
        self.update()
        if written and address <= STORM < address + len(written) and written[STORM - address]:
            self.is_stormy = True
            print("storm started")
        if written and address <= STOP_LEVEL < address + len(written):
            self.plant = replace(self.plant, stop_level_m=written[STOP_LEVEL - address] / 100)
        registers[:REGISTERS] = to_registers(self.plant)


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--port", type=int, default=15502)
    options = parser.parse_args()

    devices = [
        SimDevice(
            id=unit_id,
            simdata=[SimData(address=0, count=REGISTERS + 1, datatype=DataType.REGISTERS)],
            action=Plc(unit_id).access,
        )
        for unit_id in STATIONS
    ]
    server = ModbusTcpServer(devices, address=("127.0.0.1", options.port))
    print(f"PLC on port {options.port}")
    try:
        await server.serve_forever()
    except RuntimeError:  # pymodbus could not listen and has logged the cause
        sys.exit(f"cannot listen on port {options.port}; change `plc_port` in platform.yaml")


if __name__ == "__main__":
    asyncio.run(main())
