"""Detects the encoding of a CSV file, and verifies that the whole file decodes. Read next: `layout.py`."""

import codecs
import re
from typing import IO

from headworks.errors import Refused

CHUNK_BYTES = 1 << 20
FALLBACK = "windows-1252"
_HINT = "specify the encoding, such as `--encoding windows-1250`"
_BOMS = {
    codecs.BOM_UTF32_LE: "utf-32",  # before UTF-16, whose BOM is a prefix of this one
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
    codecs.BOM_UTF8: "utf-8",
}
# Unlikely in Western European text: four non-ASCII bytes in a row, a symbol inside a word, or a UTF-8 sequence.
_NOT_WESTERN = re.compile(
    rb"[\x80-\xff]{4}|[A-Za-z][\x82-\x84\x86-\x89\x9f\xa1-\xac\xb3\xb9\xbc-\xbf][a-z]|[\xc2\xc3][\x80-\xbf]"
)


def detect_encoding(file: IO[bytes], requested: str | None) -> str:
    """Return the encoding of a seekable file, or raise Refused."""
    file.seek(0)
    start = file.read(4096)
    if start.startswith((b"PK\x03\x04", b"\xd0\xcf\x11\xe0", b"\x1f\x8b")):
        raise Refused("it is a workbook or a compressed file", hint="export the sheet as CSV, or unpack the file")
    known = requested or next((name for bom, name in _BOMS.items() if start.startswith(bom)), None)
    if not known and start.count(0) > len(start) // 4:
        known = "utf-16-le" if start[1::2].count(0) > start[::2].count(0) else "utf-16-be"
    if known:
        if not _decodes(file, known):
            raise Refused(f"it is not valid {known}", hint=_HINT)
        return known
    if _decodes(file, "utf-8"):
        return "utf-8"
    file.seek(0)
    if any(map(_NOT_WESTERN.search, iter(lambda: file.read(CHUNK_BYTES), b""))) or not _decodes(file, FALLBACK):
        raise Refused(f"its encoding is neither UTF-8 nor {FALLBACK}", hint=_HINT)
    return FALLBACK


def _decodes(file: IO[bytes], encoding: str) -> bool:
    file.seek(0)
    try:
        "x".encode(encoding)  # rejects codecs that are not text encodings
        decoder = codecs.getincrementaldecoder(encoding)()
        while chunk := file.read(CHUNK_BYTES):
            decoder.decode(chunk)
        decoder.decode(b"", final=True)
    except LookupError:
        raise Refused(f"unknown encoding {encoding!r}", hint=_HINT) from None
    except UnicodeError:
        return False
    return True
