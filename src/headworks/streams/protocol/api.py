"""Declares a Kafka API: its key, versions and codecs. Pure.

    class Heartbeat(Api, key=12, versions=(0, 4), flexible=4):
        class Request(Message): …
        class Response(Message): …

`registry.py` collects all APIs. The broker marks each handler with `@handles(Heartbeat)`.
"""

import struct
from collections.abc import Iterable
from typing import Any, ClassVar, NamedTuple

from headworks.streams.protocol.error_codes import UNSUPPORTED_VERSION
from headworks.streams.protocol.fields import LATEST, Message, decode, encode, int16, int32, many, text

Chunks = list[bytes | bytearray]


class Api:
    """Base class of APIs, which are named as in Kafka and never instantiated.

    Versions from `flexible` on use compact lengths and tagged fields.
    """

    key: ClassVar[int]
    name: ClassVar[str]
    first: ClassVar[int]
    last: ClassVar[int]
    flexible: ClassVar[int]
    advertised: ClassVar[bytes]  # its entry in the ApiVersions response
    Request: ClassVar[Any]
    Response: ClassVar[Any]

    def __init_subclass__(cls, *, key: int, versions: tuple[int, int], flexible: int = LATEST, name: str = "") -> None:
        cls.key, cls.name, (cls.first, cls.last), cls.flexible = key, name or cls.__name__, versions, flexible
        cls.advertised = struct.pack(">hhh", key, *versions)

    @classmethod
    def read(cls, frame: memoryview, at: int, version: int) -> Any:
        """Decode the request body at offset `at`. Raises `Refused("malformed")`."""
        return decode(cls.Request, bytes(frame), at, version, flexible=version >= cls.flexible)

    @classmethod
    def write(cls, response: Any, version: int) -> Chunks:
        """Encode the response body, as chunks to send in order."""
        return [encode(response, version, flexible=version >= cls.flexible)]


class ApiVersions(Api, key=18, versions=(0, 4), flexible=3):
    """Lists the supported APIs and their versions. This is every client's first request.

    An unknown version gets a version 0 response with UNSUPPORTED_VERSION and the list, so that the client can retry.
    The minimum versions match Apache Kafka 4, even where we reject them: librdkafka before 2.11 infers compression
    support from Produce 0 (KIP-896).

    The codec is handwritten, because the old format must never change. Omitted: cluster features, since none would be
    useful to a client.
    """

    class Response(NamedTuple):
        """`unknown` is set when the client's version was too new."""

        kinds: Iterable[type[Api]]
        unknown: bool = False

    @classmethod
    def read(cls, frame: memoryview, at: int, version: int) -> Any:
        """Ignore the body: the client's software name and version are only informational."""

    @classmethod
    def write(cls, response: Any, version: int) -> Chunks:
        """Encode the list, as version 0 if the client's version is unknown."""
        entries = [kind.advertised for kind in response.kinds]
        if response.unknown:
            return [struct.pack(">hi", UNSUPPORTED_VERSION, len(entries)), *entries]
        if version >= cls.flexible:
            body = b"".join([entry + b"\x00" for entry in entries])
            return [struct.pack(">hB", 0, len(entries) + 1), body, struct.pack(">ix", 0)]
        throttle = struct.pack(">i", 0) if version else b""
        return [struct.pack(">hi", 0, len(entries)), *entries, throttle]


# --- messages shared by several APIs ----------------------------------------------------------------------------------


class TopicPartitions(Message):
    """Some partitions of a topic."""

    name: str = text()
    partitions: list[int] = many(int32())


class PartitionResult(Message):
    """The result for one partition: an error code, or 0."""

    number: int = int32()
    error: int = int16(default=0)


class TopicResult(Message):
    """The results for partitions of one topic."""

    name: str = text()
    partitions: list[PartitionResult] = many(PartitionResult)
