"""Writes the value of one variable, in the session of the subscription (OPC 10000-4, the Write service).

Servers reject a value of any type but the node's, and many reject timestamps and status codes, so none are sent.
"""

from typing import Any

from asyncua import ua
from asyncua.common.node import Node
from asyncua.ua.attribute_ids import AttributeIds
from asyncua.ua.ua_binary import struct_from_binary
from asyncua.ua.uaerrors import UaStatusCodeError

from headworks.connector_api.polling.driver import Bad, Deadline, Point, Result, WriteRefused
from headworks.connector_api.polling.exact_values import encoded, packed
from headworks.connector_api.polling.fields import UNSCALED, PolledField
from headworks.connectors.opcua.runtime.limits import status_of
from headworks.connectors.opcua.runtime.session import FAILURES, OpcUaSession, unavailable
from headworks.errors import Unavailable
from headworks.stage.signals.write_attempt import WriteAttempt

RESPONSE_S = 3.0  # after the deadline
_NUMBER_FORMATS = {ua.VariantType(number): f"<{letter}" for number, letter in enumerate("bBhHiIqQfd", 2)}
_RAW_TYPES: dict[ua.VariantType, type[bool | int | float | str]] = {
    **dict.fromkeys(_NUMBER_FORMATS, int),
    ua.VariantType.Float: float,
    ua.VariantType.Double: float,
    ua.VariantType.Boolean: bool,
    ua.VariantType.String: str,
}
_BY_DATA_TYPE = {ua.NodeId(variant_type.value): variant_type for variant_type in _RAW_TYPES}
_NEVER_WRITTEN = ("UncertainInitialValue", "BadWaitingForInitialData")
# After another status, such as BadTimeout from a gateway, the value may have reached the device.
_REJECTIONS = (
    "BadLocked",
    "BadNodeIdUnknown",
    "BadNotSupported",
    "BadNotWritable",
    "BadOutOfRange",
    "BadSecurityModeInsufficient",
    "BadServiceUnsupported",
    "BadSessionIdInvalid",
    "BadSessionNotActivated",
    "BadTypeMismatch",
    "BadUserAccessDenied",
    "BadWriteNotSupported",
)


async def write_variable(session: OpcUaSession, node_id: str, attempt: WriteAttempt) -> None:
    """Raises WriteRefused or Unavailable."""
    try:
        (node,) = await session.nodes_of([node_id])
        if node is None:
            raise WriteRefused("the server does not have the namespace of the variable")
        variant_type = await _variant_type(node)
        field = PolledField(Point(node_id, _RAW_TYPES[variant_type], magnitude=1 << 64), *UNSCALED)
        await attempt.perform(field, _NodeField(session, node, variant_type))
    except FAILURES as error:
        raise unavailable(session.address, error) from error


async def _variant_type(node: Node) -> ua.VariantType:
    """For an enumeration or another derived type, the current value shows the encoding."""
    data_type, current = await node.read_attributes([AttributeIds.DataType, AttributeIds.Value])
    if data_type.StatusCode and data_type.StatusCode.is_bad():
        raise WriteRefused(f"the variable cannot be read ({data_type.StatusCode.name})")
    variant = current.Value or ua.Variant()
    variant_type = _BY_DATA_TYPE.get(data_type.to_python(), variant.VariantType)
    if variant.is_array or variant_type not in _RAW_TYPES:
        raise WriteRefused("only a single number, boolean or string can be written")
    return variant_type


class _NodeField:
    """See `DeviceField`."""

    def __init__(self, session: OpcUaSession, node: Node, variant_type: ua.VariantType) -> None:
        self._session = session
        self._node = node
        self._variant_type = variant_type

    async def read(self) -> Result:
        """An uncertain value may be an old one."""
        (reading,) = await self._session.read([self._node])
        return reading.value if reading.quality == "good" or reading.status in _NEVER_WRITTEN else Bad(reading.status)

    async def write(self, raw: Any, deadline: Deadline) -> None:
        request = self._request(raw)
        try:
            status = await self._send(request, deadline)
        except TimeoutError as error:
            raise Unavailable("the server has not responded") from error
        except FAILURES as error:
            raise Unavailable("the connection has failed") from error
        if not status.is_good():
            failure = WriteRefused if status.name in _REJECTIONS else Unavailable
            raise failure(f"the server responded with {status.name}")

    def _request(self, raw: Any) -> ua.WriteRequest:
        if self._variant_type in _NUMBER_FORMATS:
            packed(_NUMBER_FORMATS[self._variant_type], raw)  # asyncua would round
        elif isinstance(raw, str):
            encoded(raw, "UTF-8")
        value = ua.DataValue(ua.Variant(raw, self._variant_type), StatusCode=None)
        request = ua.WriteRequest()
        request.Parameters.NodesToWrite = [ua.WriteValue(self._node.nodeid, AttributeIds.Value, Value=value)]
        return request

    async def _send(self, request: ua.WriteRequest, deadline: Deadline) -> ua.StatusCode:
        """asyncua's client would queue the request behind others, so it goes straight to the connection."""
        protocol = self._session.client.uaclient.protocol
        if protocol is None or (transport := protocol.transport) is None or transport.is_closing():
            raise WriteRefused("the connection was closed")
        with deadline.guard(transport.get_extra_info("socket")):
            try:
                data = await protocol.send_request(
                    request, deadline.remaining_s + RESPONSE_S, skip_pre_request_hook=True
                )
                response: ua.WriteResponse = struct_from_binary(ua.WriteResponse, data)
                response.ResponseHeader.ServiceResult.check()
                (status,) = response.Results
            except UaStatusCodeError as error:
                return status_of(error)
            except BaseException:
                transport.abort()  # the subscription then resumes its session
                raise
        return status
