"""A pymodbus server with the units 1 and 2, on TCP or behind a pair of pseudo-terminals."""

import asyncio
import os
import socket
import subprocess
import sys
import tty
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from pymodbus import FramerType
from pymodbus.server import ModbusSerialServer, ModbusTcpServer
from pymodbus.simulator import DataType, SimData, SimDevice

from support.processes import started
from support.waiting import wait_for

HOLDING = [0x199A, 0x4366, 0xFF85, 0x0000, 0x7FC0]  # 230.1 in CDAB, -123, NaN in CDAB
SUNSPEC = [
    2301,
    0xFFFF,
    0xFFFF,
    0xFFFF,
    0x8000,
    0,
]  # from 40079, at night: three voltages, their factor, power, its factor


@contextmanager
def modbus_server(
    port: int | Path, framing: str = "socket", write_log: Path | str = os.devnull
) -> Iterator[subprocess.Popen[bytes]]:
    """A path becomes a link to the serial port. Input register 10 holds the unit id. The log has a line per write."""
    command = [sys.executable, "-m", "support.modbus", str(port), framing, str(write_log)]
    with started(command, cwd=Path(__file__).parents[1]) as process:
        if isinstance(port, int):
            wait_for(lambda: socket.create_connection(("127.0.0.1", port))).close()
        else:
            wait_for(port.exists)
        try:
            yield process
        finally:
            if isinstance(port, Path):
                port.unlink()


def _device(unit: int) -> SimDevice:
    coils, discrete = ([SimData(0, values=[on, not on] * 8, datatype=DataType.BITS)] for on in (False, True))
    holding = [SimData(0, values=HOLDING, datatype=DataType.REGISTERS)]
    holding.append(SimData(40079, values=SUNSPEC, datatype=DataType.REGISTERS))
    return SimDevice(unit, (coils, discrete, holding, [SimData(10, values=unit, datatype=DataType.REGISTERS)]))


async def _serve(port: str, framing: str, write_log: str) -> None:
    def log_write(is_sending: bool, pdu: Any) -> Any:
        if not is_sending and pdu.function_code > 4:
            with open(write_log, "a") as log:
                print(pdu.function_code, file=log)
        return pdu

    devices, framer = [_device(1), _device(2)], FramerType(framing)
    if port.isdigit():
        await ModbusTcpServer(
            devices, framer=framer, address=("127.0.0.1", int(port)), trace_pdu=log_write
        ).serve_forever()
    (left, server_end), (right, client_end) = os.openpty(), os.openpty()
    tty.setraw(client_end)
    asyncio.get_running_loop().add_reader(left, lambda: os.write(right, os.read(left, 4096)))
    asyncio.get_running_loop().add_reader(right, lambda: os.write(left, os.read(right, 4096)))
    server = ModbusSerialServer(devices, framer=framer, port=os.ttyname(server_end), baudrate=9600)
    await server.serve_forever(background=True)
    os.symlink(os.ttyname(client_end), port)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_serve(*sys.argv[1:]))
