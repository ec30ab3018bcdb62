"""Every driver passes the contract, and the contract detects the usual mistakes of drivers."""

import asyncio
import socket
import socketserver
import threading
from contextlib import contextmanager
from typing import ClassVar

import pytest

from headworks.connectors.modbus.runtime.driver import ModbusDriver
from headworks.drivers import Bad, Driver, Point
from headworks.drivers.testing import DriverContract
from support.modbus import modbus_server
from support.ports import free_port
from support.scale_driver import DRIVER, contract_of


class TestModbusTcp(DriverContract):
    driver = ModbusDriver
    fields: ClassVar = {"a": "holding 2 int16 * 0.01", "b": "holding 40079 uint16", "pump": "coil 3"}
    expected: ClassVar = {"a": -1.23, "b": 2301, "pump": True}
    unknown_field = "holding 9 uint16"
    written_field = "holding 0 float32 CDAB"
    written_values = (74.5, -0.1)

    @pytest.fixture(autouse=True)
    def _log(self, tmp_path):
        self.log = tmp_path / "writes"
        self.log.touch()

    def write_count(self):
        return len(self.log.read_text().splitlines())

    @contextmanager
    def counterpart(self):
        with modbus_server(port := free_port(), self.options.get("framing", "socket"), self.log):
            yield port


@pytest.mark.slow
class TestModbusRtuOverTcp(TestModbusTcp):
    options: ClassVar = {"framing": "rtu"}


class TestTheDriverOfTheManual(contract_of()):
    pass


class LengthDriver(Driver):
    """Asks a UDP server for the length of a word."""

    def point(self, address, options):
        return Point(address.encode(), int)

    async def connect(self, device):
        return self

    async def read(self, device, points):
        results = {}
        for name, point in points.items():
            with socket.socket(type=socket.SOCK_DGRAM) as connection:
                connection.setblocking(False)
                connection.sendto(point.address, (device.host, device.port))
                response = await asyncio.get_running_loop().sock_recv(connection, 100)
            results[name] = response[0] if response[1:] == point.address else Bad("invalid response")
        return results

    async def close(self):
        pass


class TestADatagramDriver(DriverContract):
    driver = LengthDriver
    fields: ClassVar = {"a": "level", "b": "pressure"}
    expected: ClassVar = {"a": 5, "b": 8}
    unknown_field = "UPPER"
    transport = "udp"

    @contextmanager
    def counterpart(self):
        def respond(request, client, _server):
            word, connection = request
            connection.sendto(bytes([len(word)]) + word.lower(), client)

        with socketserver.UDPServer(("127.0.0.1", 0), respond) as server:
            threading.Thread(target=server.serve_forever, args=(0.05,)).start()
            try:
                yield server.server_address[1]
            finally:
                server.shutdown()


READ = 'response = await self.reader.readuntil(b"\\n")'
BLOCKING = """raw = self.writer.get_extra_info("socket").dup()
            with raw:
                raw.settimeout(device.timeout_s)
                response = raw.recv(100)"""
KEEPS_SESSION = """try:
                response = await asyncio.wait_for(self.reader.readuntil(b"\\n"), device.timeout_s / 1.1)
            except TimeoutError:
                results[field] = Bad("no response")
                continue
            response = point.address.encode() + response[response.index(b"="):]"""
GUARD = 'with deadline.guard(self.writer.get_extra_info("socket")):'
SET = "response = await self.reader.readline()"
REPEATS = """try:
                response = await asyncio.wait_for(self.reader.readline(), device.timeout_s)
            except TimeoutError:
                return await self.write(device, point, value, deadline)"""
MISTAKES = {
    "a_write_is_not_sent_after_its_deadline": (GUARD, "if True:", "ignores the deadline"),
    "a_write_is_not_repeated_after_a_lost_response": (SET, REPEATS, "repeats a write"),
    "a_truncated_response_is_never_a_value": ('readuntil(b"\\n")', "readline()", "instead of"),
    "an_unknown_point_fails_alone": ('Bad("unknown address")', "0", "has a value"),
    "a_silent_device_does_not_block_the_event_loop": (READ, BLOCKING, "blocks the event loop"),
    "a_late_response_is_not_taken_for_another_one": (READ, KEEPS_SESSION, "instead of"),
}


@pytest.mark.slow
@pytest.mark.parametrize("test", MISTAKES)
def test_the_contract_detects_a_mistake(test):
    right, wrong, message = MISTAKES[test]
    assert right in DRIVER
    contract = contract_of(DRIVER.replace(right, wrong) + "ScaleDriver.applies_timeout = True\n")
    with pytest.raises(AssertionError, match=message):
        getattr(contract(), f"test_{test}")()
