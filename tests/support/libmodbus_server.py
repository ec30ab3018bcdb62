"""A Modbus server that shares no code with the driver: Debian's libmodbus, with a log of the writes that it receives.

It runs in its own process, so a test can freeze or kill it. Every unit id has the same 200 coils and holding registers.
"""

import ctypes
import json
import os
import select
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

ADDRESSES = 200
LOSES_RESPONSE = 190  # a write to this address takes effect, but gets no response
DISCONNECTS = 191  # likewise, and the server closes the connection
CLAMPS = 192  # this register is limited to 100 after each write
FAILS = 193  # a write to this address gets exception 4
_WRITE_FUNCTIONS = (5, 6, 15, 16, 22, 23)
_DEVICE_FAILURE = 4


class LoggedWrite(NamedTuple):
    """`values` are the registers or the coil in libmodbus's memory, after it has executed the request."""

    function: int
    address: int
    values: list[int]


@dataclass
class LibmodbusServer:
    """`port` is 0 on a serial line."""

    port: int
    process: subprocess.Popen[bytes]
    log: Path

    def writes(self) -> list[LoggedWrite]:
        """All write requests so far, also the rejected ones. Each is logged before its response is sent."""
        return [LoggedWrite(*json.loads(line)) for line in self.log.read_text().splitlines()]


def fetch() -> Path:
    """Unpack the library into build/, unless it is there."""
    from support.debian_programs import unpacked  # the server's process starts faster without pytest

    return next(unpacked("libmodbus5").glob("usr/lib/*/libmodbus.so.5"))


@contextmanager
def libmodbus_server(
    port: int = 0, holding: Mapping[int, int] | None = None, *, serial: str = ""
) -> Iterator[LibmodbusServer]:
    """Listen on 127.0.0.1, by default on a free port, or as unit 1 on a serial port. Other registers are 0."""
    with tempfile.NamedTemporaryFile() as log:
        settings = {"library": str(fetch()), "port": port, "serial": serial, "holding": holding or {}, "log": log.name}
        command = [sys.executable, "-P", __file__, json.dumps(settings)]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            try:
                assert process.stdout
                yield LibmodbusServer(int(process.stdout.readline()), process, Path(log.name))
            finally:
                process.kill()


class _Mapping(ctypes.Structure):
    _fields_ = (
        ("sizes_and_starts", ctypes.c_int * 8),
        ("coils", ctypes.POINTER(ctypes.c_uint8)),
        ("discrete", ctypes.POINTER(ctypes.c_uint8)),
        ("input", ctypes.POINTER(ctypes.c_uint16)),
        ("holding", ctypes.POINTER(ctypes.c_uint16)),
    )


class _Server:
    def __init__(self, library: str, port: int, serial: str, holding: dict[str, int], log: str) -> None:
        self._library = modbus = ctypes.CDLL(library)
        modbus.modbus_new_tcp.restype = modbus.modbus_new_rtu.restype = ctypes.c_void_p
        modbus.modbus_mapping_new.restype = ctypes.POINTER(_Mapping)
        self._mapping = modbus.modbus_mapping_new(*[ADDRESSES] * 4)
        for address, value in holding.items():
            self._mapping.contents.holding[int(address)] = value
        self._log = os.open(log, os.O_WRONLY | os.O_APPEND)
        self._listener = None if serial else socket.create_server(("127.0.0.1", port))
        self._connections: list[int] = []
        if serial:
            self._context = ctypes.c_void_p(modbus.modbus_new_rtu(serial.encode(), 9600, ord("N"), 8, 1))
            assert modbus.modbus_set_slave(self._context, 1) == modbus.modbus_connect(self._context) == 0
            self._connections.append(modbus.modbus_get_socket(self._context))
        else:
            self._context = ctypes.c_void_p(modbus.modbus_new_tcp(b"127.0.0.1", port))
        self._responses = socket.socketpair()  # libmodbus responds here, so that the log is written first

    def serve(self) -> None:
        """Until stdin is closed."""
        print(self._listener.getsockname()[1] if self._listener else 0, flush=True)
        while True:
            for source in select.select([sys.stdin, *filter(None, [self._listener]), *self._connections], [], [])[0]:
                if source is sys.stdin:
                    return
                if source is self._listener:
                    self._connections.append(source.accept()[0].detach())
                elif not self._respond(source) and self._listener:
                    self._connections.remove(source)
                    os.close(source)

    def _respond(self, connection: int) -> bool:
        """Whether to keep the connection."""
        modbus = self._library
        request = ctypes.create_string_buffer(260)
        modbus.modbus_set_socket(self._context, connection)
        if (size_bytes := modbus.modbus_receive(self._context, request)) <= 0:
            return False
        pdu = request.raw[modbus.modbus_get_header_length(self._context) :]
        written = int.from_bytes(pdu[1:3]) if pdu[0] in _WRITE_FUNCTIONS else None
        modbus.modbus_set_socket(self._context, self._responses[0].fileno())
        if written == FAILS:
            modbus.modbus_reply_exception(self._context, request, _DEVICE_FAILURE)
        else:
            modbus.modbus_reply(self._context, request, size_bytes, self._mapping)
        response = self._responses[1].recv(260)
        if written is not None:
            self._note_write(pdu[0], written, int.from_bytes(pdu[3:5]))
        if written not in (LOSES_RESPONSE, DISCONNECTS):
            try:
                os.write(connection, response)
            except OSError:
                return False
        return written != DISCONNECTS

    def _note_write(self, function: int, address: int, count: int) -> None:
        memory = self._mapping.contents
        table = memory.coils if function in (5, 15) else memory.holding
        end = min(address + (count if function in (15, 16) else 1), ADDRESSES)
        os.write(self._log, f"{json.dumps([function, address, table[address:end]])}\n".encode())
        memory.holding[CLAMPS] = min(memory.holding[CLAMPS], 100)


if __name__ == "__main__":
    _Server(**json.loads(sys.argv[1])).serve()
