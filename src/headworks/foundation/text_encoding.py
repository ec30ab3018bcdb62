"""Turns the files of users into text, in the encoding that they state or else as UTF-8.

Nothing is guessed, because a wrong guess changes characters such as `°` unnoticed. An error names the line instead.
"""

import codecs
import io
from functools import partial
from typing import IO

from headworks.errors import Refused

DEFAULT_ENCODING = "utf-8-sig"  # ignores a byte order mark
SAVE_HINT = "save the file as UTF-8"
OPTION_HINT = f"specify the encoding, as in `--encoding windows-1252` or `--encoding utf-16`, or {SAVE_HINT}"
CHUNK_BYTES = 1 << 20


class Undecodable(Refused):
    """A file is not text in the expected encoding."""


def decode_utf8(content: bytes) -> str:
    """The text of a file that has no option for its encoding. Raises Undecodable."""
    try:
        return content.decode(DEFAULT_ENCODING)
    except UnicodeDecodeError as error:
        line = line_at(io.BytesIO(error.object), error.start)
        raise Undecodable(f"line {line} is not valid UTF-8", hint=SAVE_HINT, line=line) from None


def open_text(file: IO[bytes], encoding: str | None) -> io.TextIOWrapper:
    """Open a seekable file as text, with its line breaks unchanged. Raises Undecodable or Refused.

    The whole file is verified first, so that a bad line cannot interrupt an import.
    """
    codec = encoding or DEFAULT_ENCODING
    file.seek(0)
    try:
        "x".encode(codec)  # rejects codecs that are not text encodings, such as base64
        for _ in codecs.iterdecode(iter(partial(file.read, CHUNK_BYTES), b""), codec):
            pass
    except UnicodeDecodeError as error:
        line = line_at(file, file.tell() - len(error.object) + error.start)
        reason = f"valid {encoding}: {error.reason}" if encoding else "valid UTF-8"
        raise Undecodable(f"line {line} is not {reason}", hint=OPTION_HINT) from None
    except LookupError, ValueError:
        raise Refused(f"unknown encoding {encoding!r}", hint=OPTION_HINT) from None
    file.seek(0)
    return io.TextIOWrapper(file, codec, newline="")


def line_at(file: IO[bytes], offset: int) -> int:
    """The number of the line that contains a byte. Lines end with LF, CR or both."""
    line_feeds = carriage_returns = 0
    file.seek(0)
    for start in range(0, offset, CHUNK_BYTES):
        chunk = file.read(min(CHUNK_BYTES, offset - start))
        line_feeds += chunk.count(b"\n")
        carriage_returns += chunk.count(b"\r")
    return 1 + max(line_feeds, carriage_returns)
