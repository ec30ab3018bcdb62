"""Encodes requests and decodes responses, without I/O.

Only the codecs of bacpypes3 are used. Its application layer binds a fixed port, broadcasts to find routers, and
responds to other devices. Results are decoded from tags, because one malformed value must not fail the others.
"""

import struct
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from typing import Any, Final, Literal, NamedTuple

from bacpypes3 import apdu
from bacpypes3.basetypes import EngineeringUnits, ErrorClass, ErrorCode, Reliability
from bacpypes3.errors import DecodingError, RejectException
from bacpypes3.npdu import NPDU
from bacpypes3.pdu import PDU, GlobalBroadcast, PDUData, RemoteStation
from bacpypes3.primitivedata import (
    ApplicationTag,
    ClosingTag,
    ContextTag,
    OpeningTag,
    Tag,
    TagClass,
    TagList,
    TagNumber,
)

from headworks.connector_api.float32 import float32_text
from headworks.connector_api.polling.exact_values import packed
from headworks.connectors.bacnet.objects import FLAGS, ObjectField, ObjectId
from headworks.connectors.bacnet.options import Station
from headworks.connectors.bacnet.unit_symbols import UNIT_NAMES, UNIT_SYMBOLS

DEVICE = 8  # the object type
_HEADER = struct.Struct(">BBH")  # BACnet/IP, the function, and the length of the datagram
_BACNET_IP, _FORWARDED, _UNICAST, _BROADCAST = 0x81, 0x04, 0x0A, 0x0B
_READ_PROPERTY: Final = 12
_READ_PROPERTY_MULTIPLE: Final = 14
_WRITE_PROPERTY: Final = 15
_I_AM, _WHO_IS = 0, 8
_REJECT_MESSAGE_TO_NETWORK = 3
_MESSAGE_TOO_LONG = 4  # one of its reasons
_UP_TO_1476_BYTES = 5
_HOPS = 255
_INSTANCE_BITS = 22
_MALFORMED = (DecodingError, RejectException, ValueError, LookupError, RuntimeError, struct.error)


class Property(IntEnum):
    """The standard's numbers."""

    DESCRIPTION = 28
    MODEL_NAME = 70
    OBJECT_IDENTIFIER = 75
    OBJECT_LIST = 76
    OBJECT_NAME = 77
    PRESENT_VALUE = 85
    PRIORITY_ARRAY = 87
    RELIABILITY = 103
    STATUS_FLAGS = 111
    UNITS = 117
    VENDOR_NAME = 121


class Reference(NamedTuple):
    """A property, or one element of an array."""

    object_id: ObjectId
    property: int
    element: int | None = None


class Failure(NamedTuple):
    """An error for one property, or for a whole request."""

    reason: str
    is_about_size: bool = False  # a shorter request may succeed
    is_unknown_service: bool = False
    is_abort: bool = False  # the device may have executed the request


UNKNOWN_OBJECT, UNKNOWN_PROPERTY = Failure("unknown object"), Failure("unknown property")
INVALID = Failure("an invalid response")
TOO_LONG = Failure("a message that is too long", is_about_size=True)
# A bit string is the set of its status flags, and a list has several values.
Content = bool | int | float | str | ObjectId | frozenset[str] | list[Any] | Failure | None


class Request(NamedTuple):
    """A confirmed service without its addresses and invoke ID. Only those that read are possible."""

    service: Literal[12, 14]
    parameters: bytes


class WriteRequest(NamedTuple):
    """It has its own type, because a `Request` may be repeated."""

    service: Literal[15]
    parameters: bytes


class Response(NamedTuple):
    """`sender` is None for a device with its own IP address. The outcome of a successful write is empty."""

    invoke_id: int
    sender: Station | None
    outcome: dict[Reference, Content] | Failure


class Unroutable(NamedTuple):
    """A router's rejection of a request."""

    network: int
    is_too_long: bool


class IAm(NamedTuple):
    """`origin` is the sender's host and port, if a BBMD has forwarded the message."""

    instance: int
    sender: Station | None
    origin: tuple[str, int] | None


class _Group(NamedTuple):
    """The content between an opening and a closing tag."""

    number: int
    items: list[Any]


def read_property(reference: Reference) -> Request:
    """A ReadProperty request."""
    tags = [_object_tag(reference.object_id), *_property_tags(reference, first_number=1)]
    return Request(_READ_PROPERTY, bytes(TagList(tags).encode().pduData))


def read_property_multiple(objects: Sequence[Sequence[Reference]]) -> Request:
    """The references in each item of `objects` belong to one object."""
    tags = []
    for references in objects:
        tags += [_object_tag(references[0].object_id), OpeningTag(1)]
        for reference in references:
            tags += _property_tags(reference, first_number=0)
        tags.append(ClosingTag(1))
    return Request(_READ_PROPERTY_MULTIPLE, bytes(TagList(tags).encode().pduData))


def write_property(field: ObjectField, raw: float | None) -> WriteRequest:
    """Command the present value at the field's priority, or release it with None. Raises WriteRefused."""
    tags = [_object_tag(field.object_id), _number_tag(1, Property.PRESENT_VALUE)]
    tags += [OpeningTag(3), _value_tag(field, raw), ClosingTag(3), _number_tag(4, field.priority)]
    return WriteRequest(_WRITE_PROPERTY, bytes(TagList(tags).encode().pduData))


def confirmed(request: Request | WriteRequest, invoke_id: int, station: Station | None) -> bytes:
    """The datagram of a request."""
    message = apdu.ConfirmedRequestPDU(request.service)
    message.apduInvokeID = invoke_id
    message.apduSeg = message.apduMor = message.apduSA = False
    message.apduMaxSegs = 0
    message.apduMaxResp = _UP_TO_1476_BYTES
    message.put_data(request.parameters)
    return _datagram(_UNICAST, message, RemoteStation(*station) if station else None)


def who_is(instance: int | None) -> bytes:
    """A broadcast to all networks, for one device or for all."""
    request = apdu.UnconfirmedRequestPDU(_WHO_IS)
    if instance is not None:
        request.put_data(TagList([_number_tag(0, instance), _number_tag(1, instance)]).encode().pduData)
    return _datagram(_BROADCAST, request, GlobalBroadcast())


def decode(datagram: bytes, *, skips_outcome: bool = False) -> Response | Unroutable | IAm | None:
    """None for a malformed or irrelevant datagram."""
    try:
        return _decode(datagram, skips_outcome)
    except _MALFORMED:
        return None


def unit_text(content: Content) -> str:
    """The symbol or the name of a unit. Empty if there is none, or if it is proprietary."""
    if type(content) is not int:
        return ""
    name = UNIT_NAMES.get(content) or _words(EngineeringUnits, content)
    return UNIT_SYMBOLS.get(content, "" if name.isdigit() else name)


def reliability_text(content: Content) -> str:
    """The cause of a fault, if the device has named one."""
    return _words(Reliability, content) if type(content) is int and content else ""


def _datagram(function: int, request: Any, destination: Any) -> bytes:
    npdu = NPDU(request.encode().pduData)
    npdu.pduExpectingReply = function == _UNICAST
    npdu.npduDADR = destination
    npdu.npduHopCount = _HOPS
    body = bytes(npdu.encode().pduData)
    return _HEADER.pack(_BACNET_IP, function, _HEADER.size + len(body)) + body


def _object_tag(object_id: ObjectId) -> Any:
    return ContextTag(0, (object_id.type << _INSTANCE_BITS | object_id.instance).to_bytes(4))


def _number_tag(tag_number: int, value: int) -> Any:
    return ContextTag(tag_number, value.to_bytes((value.bit_length() + 7) // 8 or 1))


def _value_tag(field: ObjectField, raw: float | None) -> Any:
    """A device accepts only the data type of the object. Integers have no leading zeros."""
    if raw is None:
        return ApplicationTag(TagNumber.null, b"")
    if isinstance(raw, bool):
        return ApplicationTag(TagNumber.enumerated, bytes([raw]))
    if field.kind.name == "large-analog-value":
        return ApplicationTag(TagNumber.double, packed(">d", raw))
    if not isinstance(raw, int):
        return ApplicationTag(TagNumber.real, packed(">f", raw))
    if field.kind.name == "integer-value":
        size_bytes = max(raw, ~raw).bit_length() // 8 + 1
        return ApplicationTag(TagNumber.integer, packed(">i", raw)[-size_bytes:])
    return ApplicationTag(TagNumber.unsigned, packed(">I", raw).lstrip(b"\0") or b"\0")


def _property_tags(reference: Reference, first_number: int) -> Iterator[Any]:
    yield _number_tag(first_number, reference.property)
    if reference.element is not None:
        yield _number_tag(first_number + 1, reference.element)


def _decode(datagram: bytes, skips_outcome: bool) -> Response | Unroutable | IAm | None:
    protocol, function, size_bytes = _HEADER.unpack_from(datagram)
    if protocol != _BACNET_IP or size_bytes != len(datagram) or function not in (_FORWARDED, _UNICAST, _BROADCAST):
        return None
    body = datagram[_HEADER.size :]
    origin = None
    if function == _FORWARDED:
        origin = (".".join(map(str, body[:4])), int.from_bytes(body[4:6]))
        body = body[6:]
    npdu = NPDU.decode(PDU(body))
    if npdu.npduNetMessage is not None:
        if npdu.npduNetMessage != _REJECT_MESSAGE_TO_NETWORK:
            return None
        return Unroutable(int.from_bytes(npdu.pduData[1:3]), npdu.pduData[0] == _MESSAGE_TOO_LONG)
    sender = Station(npdu.npduSADR.addrNet, bytes(npdu.npduSADR.addrAddr)) if npdu.npduSADR else None
    message = apdu.APDU.decode(PDU(npdu.pduData))
    if isinstance(message, apdu.UnconfirmedRequestPDU) and message.apduService == _I_AM:
        device = _value(Tag.decode(message))
        return IAm(device.instance, sender, origin) if isinstance(device, ObjectId) else None
    if isinstance(message, apdu.SimpleAckPDU) and message.apduService == _WRITE_PROPERTY:
        return Response(message.apduInvokeID, sender, {})
    if isinstance(message, (apdu.ComplexAckPDU, apdu.ErrorPDU, apdu.RejectPDU, apdu.AbortPDU)):
        try:
            return Response(message.apduInvokeID, sender, {} if skips_outcome else _outcome(message))
        except _MALFORMED:
            return Response(message.apduInvokeID, sender, INVALID)
    return None


def _outcome(message: Any) -> dict[Reference, Content] | Failure:
    if isinstance(message, (apdu.RejectPDU, apdu.AbortPDU)):
        reason = str(message.apduAbortRejectReason).replace("-", " ")
        is_unknown = reason == "unrecognized service"
        is_abort = isinstance(message, apdu.AbortPDU)
        return Failure(f"a refused request ({reason})", not is_unknown, is_unknown, is_abort)
    if isinstance(message, apdu.ComplexAckPDU) and message.apduSeg:  # although the request has ruled that out
        return TOO_LONG
    items = _nested(TagList.decode(PDUData(message.pduData)))
    if isinstance(message, apdu.ErrorPDU):
        return _error(items)
    if message.apduService == _READ_PROPERTY:
        return dict(_results(_object_id(_data(items[0], 0)), items[1:], first_number=1))
    results = dict[Reference, Content]()
    for object_tag, group in zip(items[::2], items[1::2], strict=True):
        if not isinstance(group, _Group):
            raise ValueError("a list of results is missing")
        results.update(_results(_object_id(_data(object_tag, 0)), group.items, first_number=2))
    return results


def _nested(tags: Iterable[Any]) -> list[Any]:
    stack = [_Group(-1, [])]
    for tag in tags:
        if tag.tag_class == TagClass.opening:
            group = _Group(tag.tag_number, [])
            stack[-1].items.append(group)
            stack.append(group)
        elif tag.tag_class != TagClass.closing:
            stack[-1].items.append(tag)
        elif stack.pop().number != tag.tag_number:
            raise ValueError("a closing tag does not match")
    (outermost,) = stack
    return outermost.items


def _results(object_id: ObjectId, items: list[Any], first_number: int) -> Iterator[tuple[Reference, Content]]:
    """Each result has consecutive tag numbers for the property, an optional index, and either values or an error."""
    remaining = items[::-1]
    while remaining:
        property_id = int.from_bytes(_data(remaining.pop(), first_number))
        element = None
        if not isinstance(remaining[-1], _Group):
            element = int.from_bytes(_data(remaining.pop(), first_number + 1))
        group = remaining.pop()
        if not isinstance(group, _Group):
            raise ValueError("a result is missing")
        reference = Reference(object_id, property_id, element)
        if group.number != first_number + 2:
            yield reference, _error(group.items)
        elif len(group.items) == 1:
            yield reference, _value(group.items[0])
        else:
            yield reference, list(map(_value, group.items))


def _data(item: Any, tag_number: int) -> bytes:
    if isinstance(item, _Group) or item.tag_class != TagClass.context or item.tag_number != tag_number:
        raise ValueError("an unexpected tag")
    return bytes(item.tag_data)


def _error(items: list[Any]) -> Failure:
    error_class, code = map(_value, items)
    if type(error_class) is not int or type(code) is not int:
        return INVALID
    reason = _words(ErrorCode, code)
    is_about_size = error_class == ErrorClass.resources or reason.startswith("abort")
    is_unknown_service = reason in ("reject unrecognized service", "service request denied")
    is_abort = error_class == ErrorClass.communication or reason == "timeout"  # as a gateway reports them
    return Failure(f"error {reason}" if reason.isdigit() else reason, is_about_size, is_unknown_service, is_abort)


def _value(tag: Any) -> Content:
    if isinstance(tag, _Group) or tag.tag_class != TagClass.application:
        return INVALID
    data = bytes(tag.tag_data)
    try:
        match tag.tag_number:
            case TagNumber.null:
                return None
            case TagNumber.boolean:
                return bool(tag.tag_lvt)
            case TagNumber.unsigned | TagNumber.enumerated | TagNumber.integer if 0 < len(data) <= 8:
                return int.from_bytes(data, signed=tag.tag_number == TagNumber.integer)
            case TagNumber.real:
                return float(float32_text(struct.unpack(">f", data)[0]))
            case TagNumber.double:
                return float(struct.unpack(">d", data)[0])
            case TagNumber.characterString:
                return str(tag.app_to_object())
            case TagNumber.bitString:
                return frozenset(flag for bit, flag in enumerate(FLAGS) if data[1] & 0x80 >> bit)
            case TagNumber.objectIdentifier:
                return _object_id(data)
    except _MALFORMED:
        return INVALID
    return Failure("a value of an unsupported type")


def _object_id(data: bytes) -> ObjectId:
    return ObjectId(*divmod(struct.unpack(">I", data)[0], 1 << _INSTANCE_BITS))


def _words(enumeration: Any, number: int) -> str:
    """The name of a standard value, or else its number."""
    return str(enumeration(number)).replace("-", " ")
