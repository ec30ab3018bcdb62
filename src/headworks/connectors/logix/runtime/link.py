"""A CIP connection to one controller, with the packets of pylogix.

The library encodes the requests, through private members. Its own I/O is not used: it blocks, discards the cause of
an error, and loops forever if the connection is closed within a response.
"""

import asyncio
import struct
import time
from typing import Any

from pylogix import PLC  # type: ignore[import-untyped]
from pylogix.lgx_response import cip_error_codes  # type: ignore[import-untyped]

from headworks.connector_api.polling.driver import Device, NoConnection
from headworks.connectors.logix.declaration import BACKPLANE, MICRO800
from headworks.connectors.logix.services import INVALID, SUCCESS, Reply, parse_reply

CONNECTION_SIZES = (4002, 504)  # in bytes; older controllers and modules have only the second
IDLE_S_MAX = 30.0  # with the library's parameters, a controller drops a connection after 67 s without a request
_HEADER = struct.Struct("<HHII12x")  # command, length, session, status
_SENDER_CONTEXT = slice(12, 20)  # within the header
_UNCONNECTED_START, _CONNECTED_START = 40, 46  # of the CIP message within a packet
_ANY_TYPE_BUT_BOOL = 0xC4  # makes the library encode indexes unchanged
_NO_FREE_CONNECTION = 0x0113  # an extended status
_CONNECTION_LOST = (0x01, 0x07)


class LogixLink:
    """Applies the device's timeout to each response. `controller` is the library's client, without a socket."""

    def __init__(self, device: Device, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._device = device
        self._reader = reader
        self._writer = writer
        self._is_open = False  # a CIP connection exists, and no response is outstanding
        self._used_at = time.monotonic()
        self.is_micro800 = device.options["family"] == MICRO800
        self.connection_bytes = 0
        self.controller: Any = PLC(Micro800=self.is_micro800)
        last_hop = [] if self.is_micro800 else [(BACKPLANE, device.options["slot"])]
        self.controller.Route = [*(device.options["route"] or ()), *last_hop]
        self._packets = self.controller.conn

    @classmethod
    async def open(cls, device: Device) -> LogixLink:
        """Register a session, and open the largest connection that the route permits."""
        link = cls(device, *await asyncio.open_connection(device.host, device.port))
        try:
            await link._connect()
        except BaseException:
            link._writer.close()
            raise
        return link

    def read_request(self, operand: str) -> bytes:
        """The Read Tag service for one element."""
        return bytes(self.controller._add_read_service(self.controller._build_ioi(operand, _ANY_TYPE_BUT_BOOL), 1))

    async def send(self, request: bytes) -> tuple[Reply, bytes]:
        """The reply to a CIP request, and its whole packet. Raises ConnectionError if a new link is needed."""
        if time.monotonic() - self._used_at > IDLE_S_MAX:
            self._writer.write(self._packets._build_forward_close_packet())
            self._is_open = False
            raise ConnectionError("the connection was idle for too long")
        self._is_open = False
        packet = await self._exchange(self._packets._build_eip_header(request))
        reply = parse_reply(packet[_CONNECTED_START:], request)
        if reply.status in _CONNECTION_LOST:
            raise ConnectionError("the connection to the controller was lost")
        self._is_open = True
        return reply, packet

    async def close(self) -> None:
        """A controller has few connections, so this one is released if possible."""
        try:
            if self._is_open:
                await self._exchange(self._packets._build_forward_close_packet())
                self._writer.write(self._packets._build_unregister_session())
        finally:
            self._writer.close()

    async def _connect(self) -> None:
        registration = bytearray(self._packets._build_register_session())
        registration[_SENDER_CONTEXT] = bytes(8)  # libplctag's simulator refuses any other
        packet = await self._exchange(bytes(registration))
        self._packets._session_handle = _HEADER.unpack_from(packet)[2]
        for size_bytes in CONNECTION_SIZES:
            self._packets.ConnectionSize = size_bytes
            request = self._packets._build_forward_open_packet()
            packet = await self._exchange(request)
            reply = parse_reply(packet[_UNCONNECTED_START:], request[_UNCONNECTED_START:])
            if reply.status == SUCCESS:
                self._packets._ot_connection_id = int.from_bytes(reply.data[:4], "little")
                self.connection_bytes = size_bytes
                self._is_open = True
                return
        raise NoConnection(self._refusal(reply))

    def _refusal(self, reply: Reply) -> str:
        if reply.extended_status == _NO_FREE_CONNECTION:
            return "the controller or a module on its route has no free connection"
        if self.is_micro800:
            return f"the device refused the connection with {status_text(reply)}; check that it is a Micro800"
        return (
            f"no controller in slot {self._device.options['slot']} accepts the connection, with {status_text(reply)}; "
            "check `slot` and `route`, or add `family=micro800`"
        )

    async def _exchange(self, request: bytes) -> bytes:
        self._writer.write(request)
        async with asyncio.timeout(self._device.timeout_s):
            header = await self._reader.readexactly(_HEADER.size)
            _, size_bytes, _, status = _HEADER.unpack(header)
            if header[:2] != request[:2]:
                raise OSError(INVALID)
            if status:
                raise ConnectionError(f"the device reports the EtherNet/IP error {status:#x}")
            packet = header + await self._reader.readexactly(size_bytes)
        self._used_at = time.monotonic()
        return packet


def status_text(reply: Reply) -> str:
    """The codes, under which Rockwell's manuals list an error, and their meaning."""
    extended = f"/{reply.extended_status:#06x}" if reply.extended_status else ""
    return f"the status {reply.status:#04x}{extended} ({cip_error_codes.get(reply.status, 'general error').lower()})"
