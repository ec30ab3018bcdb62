"""A connection to one CPU, through python-snap7.

The library supplies the transport and encodes the requests. Its client is not used, because it discards a whole
response if one item has failed, and reports a missing block as truncated data.
"""

import asyncio
import struct
from collections.abc import Sequence

from snap7.async_client import AsyncISOTCPConnection
from snap7.datatypes import S7Area, S7WordLen
from snap7.error import S7Error, get_protocol_error_message
from snap7.s7protocol import S7Function, S7Protocol

from headworks.connector_api.polling.driver import Deadline, Device, DeviceUnavailable, NoConnection, WriteRefused
from headworks.connectors.s7.declaration import CONNECTION_TYPES
from headworks.connectors.s7.request_plan import ByteRange
from headworks.connectors.s7.variables import S7Variable

PDU_BYTES_MIN, PDU_BYTES_MAX = 64, 960
FRAGMENTS_MAX = 16  # of one response
WRITE_HEADER_BYTES = 28  # of a request with one item
_AREAS = {"DB": S7Area.DB, "I": S7Area.PE, "Q": S7Area.PA, "M": S7Area.MK}
_HEADER = struct.Struct(">BBxx2sHH")  # protocol, kind, sequence number, sizes of parameters and data
_ITEM = struct.Struct(">BBH")  # return code, unit of the length, length
_PROTOCOL_ID, _USER_DATA = 0x32, 7
_ERROR_BYTES = {2: 2, 3: 2, _USER_DATA: 0}  # after the header, by the kind of response
_MODE_LIST = 0x0424  # the system status list with the current operating mode
_MODE_RECORD = struct.Struct(">B3xH6x3xB")  # return code, list, and the previous and current mode in four bits each
SUCCESS, ACCESS_DENIED = 0xFF, 0x03  # return codes
_LENGTH_IN_BITS = (4, 5)
_SERVICE_REFUSED = 0x8104
_INVALID = "the response is not valid in the S7 protocol"


class S7Link:
    """Applies the device's timeout to each response."""

    def __init__(self, device: Device) -> None:
        self._options = options = device.options
        connection_type = CONNECTION_TYPES.index(options["connection"]) + 1
        tsap = connection_type << 8 | options["rack"] << 5 | options["slot"]
        self._connection = AsyncISOTCPConnection(device.host, device.port, remote_tsap=tsap)
        self._protocol = S7Protocol()
        self._timeout_s = device.timeout_s
        self.pdu_bytes = 0

    async def open(self) -> None:
        """Connect, and negotiate the PDU size."""
        try:
            await self._connection.connect(timeout=None)  # type: ignore[arg-type]
            request = self._protocol.build_setup_communication_request(pdu_length=PDU_BYTES_MAX)
            parameters, _ = await self._exchange(request)
        except S7Error as error:
            cause = error.__context__
            if isinstance(cause, OSError) and not isinstance(cause, ConnectionResetError):  # there was no connection
                raise cause from None
            raise NoConnection(
                f"the controller refused rack {self._options['rack']}, slot {self._options['slot']}; use slot=1 for "
                "an S7-1200 or S7-1500 and slot=2 for an S7-300, and check that it has a free connection"
            ) from error
        self.pdu_bytes = min(int.from_bytes(parameters[6:8]), PDU_BYTES_MAX)
        if len(parameters) != 8 or parameters[0] != S7Function.SETUP_COMMUNICATION or self.pdu_bytes < PDU_BYTES_MIN:
            raise OSError(_INVALID)

    async def read(self, ranges: Sequence[ByteRange]) -> list[bytes | int]:
        """For each range, its data or the controller's return code."""
        items = [(int(_AREAS[item.area]), item.block, item.start, item.size_bytes) for item in ranges]
        parameters, data = await self._request(self._protocol.build_multi_read_request(items))
        if parameters != bytes([S7Function.READ_AREA, len(ranges)]):
            raise OSError(_INVALID)
        return split_items(data, [item.size_bytes for item in ranges])

    async def write(self, variable: S7Variable, data: bytes, deadline: Deadline) -> int:
        """The controller's return code. A bit has its own address, so the rest of its byte is not written."""
        if WRITE_HEADER_BYTES + len(data) > self.pdu_bytes:
            raise WriteRefused("the string is too long for one request")
        is_bit = variable.type == "BOOL"
        start = 8 * variable.offset + variable.bit if is_bit else variable.offset
        unit = S7WordLen.BIT if is_bit else S7WordLen.BYTE
        request = self._protocol.build_write_request(_AREAS[variable.area], variable.block, start, unit, data)
        writer = self._connection._writer
        if writer is None or writer.is_closing():
            raise WriteRefused("the connection was closed")
        with deadline.guard(writer.get_extra_info("socket")):
            try:
                parameters, codes = await self._request(request)
            except DeviceUnavailable:
                return ACCESS_DENIED
        if parameters != bytes([S7Function.WRITE_AREA, 1]) or not codes:
            raise OSError(_INVALID)
        return codes[0]

    async def read_mode(self) -> int:
        """The number of the operating mode, or 0 if the CPU does not report it."""
        try:
            _, data = await self._request(self._protocol.build_read_szl_request(_MODE_LIST, 0))
        except DeviceUnavailable:
            return 0
        if len(data) < _MODE_RECORD.size:
            return 0
        code, status_list, modes = _MODE_RECORD.unpack_from(data)
        return modes & 0x0F if (code, status_list) == (SUCCESS, _MODE_LIST) else 0

    async def close(self) -> None:
        await self._connection.disconnect()

    async def _request(self, request: bytes) -> tuple[bytes, bytes]:
        try:
            async with asyncio.timeout(self._timeout_s):
                return await self._exchange(request)
        except S7Error as error:
            if isinstance(error.__context__, (OSError, EOFError)):
                raise error.__context__ from None
            raise OSError(_INVALID) from error

    async def _exchange(self, request: bytes) -> tuple[bytes, bytes]:
        """The parameters and the data of the response."""
        await self._connection.send_data(request)
        response = await self._receive()
        protocol, kind, sequence, parameter_bytes, _ = _HEADER.unpack_from(response)
        if protocol != _PROTOCOL_ID or kind not in _ERROR_BYTES or sequence != request[4:6]:
            raise OSError(_INVALID)
        parameters_start = _HEADER.size + _ERROR_BYTES[kind]
        error = int.from_bytes(response[_HEADER.size : parameters_start])
        if error == _SERVICE_REFUSED:
            raise DeviceUnavailable(
                'the controller refuses to be read; in TIA Portal, enable "Permit access with PUT/GET communication" '
                "under the CPU's Protection & Security, and download the hardware configuration"
            )
        if error:
            raise OSError(f"the controller reports the error {error:#06x} ({get_protocol_error_message(error)})")
        data_start = parameters_start + parameter_bytes
        return response[parameters_start:data_start], response[data_start:]

    async def _receive(self) -> bytes:
        """The library returns each fragment by itself, and some CPUs send empty ones."""
        response = b""
        for _ in range(FRAGMENTS_MAX):
            response += await self._connection.receive_data()
            if len(response) >= _HEADER.size:
                _, kind, _, parameter_bytes, data_bytes = _HEADER.unpack_from(response)
                if len(response) == _HEADER.size + _ERROR_BYTES.get(kind, 0) + parameter_bytes + data_bytes:
                    return response
        raise OSError(_INVALID)


def split_items(data: bytes, sizes: Sequence[int]) -> list[bytes | int]:
    """The data or the return code of each item. Raises OSError unless all data has the requested size."""
    items: list[bytes | int] = []
    position = 0
    for size_bytes in sizes:
        position += position % 2
        if position + _ITEM.size > len(data):
            raise OSError(_INVALID)
        code, unit, length = _ITEM.unpack_from(data, position)
        position += _ITEM.size
        if code != SUCCESS:  # it has no data, whatever its length says
            items.append(code)
            continue
        if length != size_bytes * (8 if unit in _LENGTH_IN_BITS else 1):
            raise OSError(_INVALID)
        items.append(data[position : position + size_bytes])
        position += size_bytes
    if len(data) not in (position, position + position % 2):
        raise OSError(_INVALID)
    return items
