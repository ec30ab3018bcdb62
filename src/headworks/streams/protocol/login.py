"""SASL authentication requests. Passwords are verified in `streams/scram.py`."""

from headworks.streams.protocol.api import Api
from headworks.streams.protocol.fields import Message, int16, int64, many, raw, text


class SaslHandshake(Api, key=17, versions=(0, 1)):
    """Select a SASL mechanism. The response lists all that are supported.

    Version 0 is rejected, because clients follow it with headerless messages. It is still advertised, since librdkafka
    infers support for this API from it.
    """

    class Request(Message):
        mechanism: str = text()

    class Response(Message):
        error: int = int16(default=0)
        mechanisms: list[str] = many(text(), default=())


class SaslAuthenticate(Api, key=36, versions=(0, 2), flexible=2):
    """A message of the chosen mechanism. The login lasts until the connection ends."""

    class Request(Message):
        data: bytes = raw()

    class Response(Message):
        error: int = int16(default=0)
        message: str | None = text(default=None, nullable=True)
        data: bytes = raw(default=b"")
        lifetime_ms: int = int64(since=1, default=0)
