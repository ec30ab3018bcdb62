"""The messages of PostgreSQL's frontend/backend protocol, version 3.0. Pure."""

import struct
from collections.abc import Iterable, Sequence

from headworks.errors import Denied, Error, NotFound, Refused, Unavailable

VERSION_3 = 3 << 16
CANCEL_REQUEST, SSL_REQUEST, GSS_REQUEST = 80877102, 80877103, 80877104
HEADER = struct.Struct("!cI")  # the tag, and a length that includes its own four bytes
NULL = b"\xff" * 4
COPY_SIGNATURE, COPY_TRAILER = b"PGCOPY\n\xff\r\n\0" + bytes(8), b"\xff\xff"
ERROR_CHARS_MAX = 4000
_SQLSTATES = {Denied: "42501", NotFound: "42P01", Refused: "42000", Unavailable: "58000"}


def violation(cause: str) -> Refused:
    """The error for a malformed message."""
    return Refused(f"cannot read the message: {cause}", sqlstate="08P01")


def unsupported(message: str, hint: str = "") -> Refused:
    """The error for a feature of PostgreSQL that the endpoint lacks."""
    return Refused(message, hint=hint, sqlstate="0A000")


def decoded(data: bytes) -> str:
    """A string from a client."""
    try:
        return data.decode()
    except UnicodeError:
        raise Refused("cannot read the message: it is not valid UTF-8", sqlstate="22021") from None


class Fields:
    """Reads the fields of a message in order. Raises Refused if they are malformed."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        self._position = 0

    def take(self, size: int) -> bytes:
        """The next bytes."""
        if not 0 <= size <= len(self._body) - self._position:
            raise violation("it is too short")
        self._position += size
        return self._body[self._position - size : self._position]

    def integer(self, size: int, *, signed: bool = False) -> int:
        """An integer of `size` bytes."""
        return int.from_bytes(self.take(size), signed=signed)

    def integers(self, size: int) -> list[int]:
        """A count, and as many integers."""
        return [self.integer(size) for _ in range(self.integer(2))]

    def string(self) -> str:
        """A string that ends with a zero byte."""
        end = self._body.find(0, self._position)
        if end < 0:
            raise violation("a string has no end")
        return decoded(self.take(end + 1 - self._position)[:-1])

    def value(self) -> bytes | None:
        """A length, and as many bytes; None for NULL."""
        size = self.integer(4, signed=True)
        return None if size == -1 else self.take(size)


def binary_flags(formats: Sequence[int], count: int) -> list[bool]:
    """Whether each of `count` values is binary. A single format code applies to all."""
    if len(formats) not in (0, 1, count) or not {0, 1}.issuperset(formats):
        raise violation(f"its format codes do not fit {count} values")
    return [*map(bool, formats)] if len(formats) == count else [any(formats)] * count


def message(tag: bytes, body: bytes = b"") -> bytes:
    """A message to the client."""
    return HEADER.pack(tag, len(body) + 4) + body


def strings(*texts: str) -> bytes:
    """A zero byte within a string would end it, and let the rest pass for other fields."""
    return b"".join(text.replace("\0", "\ufffd").encode(errors="replace") + b"\0" for text in texts)


def error_response(error: Error, severity: str = "ERROR") -> bytes:
    """An error may carry its own code as the detail `sqlstate`."""
    sqlstate = error.detail.get("sqlstate") or _SQLSTATES.get(type(error), "XX000")
    return _report(b"E", severity, sqlstate, error.message, error.hint)


def warning(text: str) -> bytes:
    """A NoticeResponse."""
    return _report(b"N", "WARNING", "01000", text, "")


def _report(tag: bytes, severity: str, sqlstate: str, text: str, hint: str) -> bytes:
    fields = {"S": severity, "V": severity, "C": sqlstate, "M": text, "H": hint}
    return message(tag, strings(*(code + value[:ERROR_CHARS_MAX] for code, value in fields.items() if value), ""))


def row_description(columns: Sequence[tuple[str, int, int]], formats: Sequence[int]) -> bytes:
    """Each column has a name, and the OID and size of its type."""
    fields = (
        strings(name) + struct.pack("!IhIhih", 0, 0, oid, size, -1, is_binary)
        for (name, oid, size), is_binary in zip(columns, binary_flags(formats, len(columns)), strict=True)
    )
    return message(b"T", len(columns).to_bytes(2) + b"".join(fields))


def data_row(values: Iterable[bytes | None]) -> bytes:
    """Its body is also the format of a row in a binary COPY."""
    cells = [NULL if value is None else len(value).to_bytes(4) + value for value in values]
    return message(b"D", len(cells).to_bytes(2) + b"".join(cells))
