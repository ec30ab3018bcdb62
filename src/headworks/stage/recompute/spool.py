"""The results of a stage in an unlinked file, which the processes of the following stages inherit."""

import os
import struct
from collections import defaultdict
from collections.abc import Iterator, Sequence

import cramjam
import msgspec

from headworks.errors import Unavailable
from headworks.native.files import read_at
from headworks.streams.log.record_batch import Record

CHUNK_RECORDS = 2000
_LENGTH = struct.Struct("<Q")
_decode = msgspec.msgpack.Decoder(tuple[list[str], list[Record]]).decode


class Spool:
    """Compressed chunks of records, each with the targets that it is for. Only one process writes."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._buffers = defaultdict[tuple[str, ...], list[Record]](list)

    def clear(self) -> None:
        """Discard all records."""
        os.ftruncate(self._fd, 0)

    def add(self, targets: tuple[str, ...], records: Sequence[Record]) -> None:
        """Append records. They can be read after `flush`."""
        self._buffers[targets] += records
        if len(self._buffers[targets]) >= CHUNK_RECORDS:
            self.flush()

    def flush(self) -> None:
        """Write the buffered records."""
        try:
            with open(self._fd, "ab", closefd=False) as file:
                for chunk in self._buffers.items():
                    data = bytes(cramjam.lz4.compress_block(msgspec.msgpack.encode(chunk)))
                    file.write(_LENGTH.pack(len(data)) + data)
        except OSError as error:
            hint = "free disk space in the home, or choose a shorter range"
            raise Unavailable(f"cannot store the recomputed records: {error.strerror}", hint=hint) from error
        self._buffers.clear()

    def read(self, target: str) -> Iterator[list[Record]]:
        """The records for a target, in order."""
        offset = 0
        while header := read_at(self._fd, _LENGTH.size, offset):
            (size_bytes,) = _LENGTH.unpack(header)
            data = read_at(self._fd, size_bytes, offset + _LENGTH.size)
            offset += _LENGTH.size + size_bytes
            targets, records = _decode(bytes(cramjam.lz4.decompress_block(data)))
            if target in targets:
                yield records
