"""A simulated PLC that exposes the pumping station of plant.py as Modbus TCP holding registers.

The other programs treat it as a real PLC, and it works with any Modbus client.
"""

import argparse
import asyncio
import random
import sys
import time
from dataclasses import replace
from typing import Any

from pymodbus.server import ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice

from plant import REGISTERS, STORM, STORM_S, Plant, step, to_registers
from station import begin, say


class Plc:
    """The plant and its clock. Its state is calculated at each request."""

    def __init__(self, speed: float) -> None:
        self.plant = Plant()
        self.speed = speed
        self.chance = random.Random()
        self.looked_at = time.monotonic()

    def look(self) -> Plant:
        now = time.monotonic()
        self.plant = step(self.plant, min(now - self.looked_at, 60) * self.speed, self.chance)
        self.looked_at = now
        return self.plant

    async def access(self, _function: int, _start: int, address: int, *more: Any) -> None:
        """Called by pymodbus before it responds to a request."""
        _count, registers, written = more
        plant = self.look()
        if written and address <= STORM < address + len(written) and written[STORM - address]:
            self.plant = replace(plant, storm_left_s=STORM_S)
            say("storm started")
        registers[: len(REGISTERS)] = to_registers(plant)


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--port", type=int, default=15502)
    parser.add_argument("--speed", type=float, default=1.0, help="simulation speed as a multiple of real time")
    options = parser.parse_args()
    begin()

    plc = Plc(options.speed)
    registers = SimData(address=0, count=len(REGISTERS) + 1, datatype=DataType.REGISTERS)
    device = SimDevice(id=1, simdata=[registers], action=plc.access)
    server = ModbusTcpServer(device, address=("127.0.0.1", options.port))
    say(f"PLC on port {options.port}, running at {options.speed:g}x real time")
    try:
        await server.serve_forever()
    except RuntimeError:  # pymodbus could not listen and has logged the cause
        sys.exit(f"cannot listen on port {options.port}; change `plc_port` in platform.yaml")


if __name__ == "__main__":
    asyncio.run(main())
