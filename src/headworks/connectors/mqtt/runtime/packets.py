"""Splits the bytes from an MQTT broker into packets, and parses PUBLISH packets. Pure.

paho needs three reads and several objects for each message, which costs four times as much as the rest of a stage.
"""

import struct

PUBLISH, PUBACK = 0x30, 0x40
DUP, RETAIN = 8, 1
_FLAGS = DUP | RETAIN
Message = tuple[bytes, bytes, int, int]  # topic, payload, packet id (0 for QoS 0), and the flags DUP and RETAIN


class PacketStream:
    """`control` collects all other packets unchanged. After a malformed packet, `error` is set and parsing ends."""

    def __init__(self, *, is_v5: bool) -> None:
        self._is_v5 = is_v5
        self._partial = bytearray()
        self._needed_bytes = 0  # to complete the partial packet
        self.control = bytearray()
        self.error = ""

    def feed(self, chunk: bytes) -> list[Message]:
        """Return the messages that these bytes complete."""
        self._partial += chunk
        if self.error or len(self._partial) < self._needed_bytes:
            return []
        data, messages = bytes(self._partial), list[Message]()
        at = self._needed_bytes = 0
        try:
            while (at := self._add_short(messages, data, at)) < len(data):
                size, start = _variable_integer(data, at + 1)
                if (end := start + size) > len(data):
                    self._needed_bytes = end - at
                    break
                if data[at] & 0xF4 == PUBLISH:  # with QoS 0 or 1
                    messages.append(self._message(data, data[at], start, end))
                else:
                    self.control += data[at:end]
                at = end
        except ValueError as error:
            self.error = str(error)
        del self._partial[:at]
        return messages

    def _add_short(self, messages: list[Message], data: bytes, at: int) -> int:
        """Parse the usual messages without a call for each, and return the offset of the first other packet.

        They have less than 16 KiB, and properties of less than 128 bytes.
        """
        is_v5, size_bytes = self._is_v5, len(data)
        try:
            while (flags := data[at]) & 0xF4 == PUBLISH:
                size, start = data[at + 1], at + 4
                if size > 0x7F:
                    size, start = size - 0x80 + data[at + 2] * 0x80, at + 5
                end = start - 2 + size
                payload_start = topic_end = start + data[start - 2] * 0x100 + data[start - 1]
                packet_id = 0
                if flags & 2:
                    if not (packet_id := data[topic_end] * 0x100 + data[topic_end + 1]):
                        break
                    payload_start += 2
                if is_v5:
                    if (properties_bytes := data[payload_start]) > 0x7F:
                        break
                    payload_start += 1 + properties_bytes
                if size >= 0x4000 or not payload_start <= end <= size_bytes:
                    break
                messages.append((data[start:topic_end], data[payload_start:end], packet_id, flags & _FLAGS))
                at = end
        except IndexError:  # the data ends here
            pass
        return at

    def _message(self, data: bytes, flags: int, start: int, end: int) -> Message:
        topic_end = start + 2 + int.from_bytes(data[start : start + 2])
        payload_start = topic_end + (flags & 2)
        packet_id = int.from_bytes(data[topic_end:payload_start])
        if self._is_v5 and payload_start <= end:
            properties_bytes, payload_start = _variable_integer(data, payload_start)
            payload_start += properties_bytes
        if payload_start > end or (flags & 2 and not packet_id):
            raise ValueError("the broker sent a malformed message")
        return data[start + 2 : topic_end], data[payload_start:end], packet_id, flags & _FLAGS


def _variable_integer(data: bytes, at: int) -> tuple[int, int]:
    """The value, and the offset after it. That offset is beyond the data if the integer is incomplete."""
    value = 0
    for shift in (0, 7, 14, 21):
        byte = data[at] if at < len(data) else 0
        value |= (byte & 0x7F) << shift
        at += 1
        if byte < 0x80:
            return value, at
    raise ValueError("the broker sent a malformed length")


def acknowledgements(packet_ids: list[int]) -> bytes:
    """A PUBACK packet for each id."""
    words = [PUBACK << 8 | 2] * (2 * len(packet_ids))
    words[1::2] = packet_ids
    return struct.pack(f">{len(words)}H", *words)
