"""Splits the platform's own entries into chunks when they exceed the store's value size limit.

Some entries grow with their contents: a request with its targets, the files that a trigger has seen, the declared
topics. The chunks are written in the same transaction as their entry:

| key | value |
|---|---|
| `/app/main/armed/load` | `{"chunks":3,"size_bytes":150000}` |
| `/platform/chunks/app/main/armed/load/0000`, `…/0001`, `…/0002` | the bytes of the value, 64 KiB each |

Unchanged chunks are not rewritten, so changing one number in a large request costs one chunk. The state store is the
only writer of these entries, so it can track the existing chunks.

An instance with a long queue of starts is chunked too, since each run would otherwise rewrite the whole queue. Its
chunk boundaries are content-defined, and consumed chunks become empty, so the others keep their index.

Called by `state_store.py`, by `api/data/store.py` to read an entry, and by `system/startup/store_repair.py` for corrupt
ones.
"""

import zlib
from collections.abc import Iterable, Mapping
from hashlib import blake2b

import msgspec

from headworks.errors import Corrupt
from headworks.model.keys import CHUNKS, entry_of_chunk
from headworks.store import Delete, Op, Put

CHUNK_BYTES = 64 * 1024
_HEADER_PREFIX = b'{"chunks":'  # no other value of the platform's own begins like this
QUEUE_BYTES_MIN = 16 * 1024
STARTS_PER_CHUNK = 8  # on average
QUEUE_CHUNKS_MAX = 4000  # with as many empty ones, their numbers still have four digits
_QUEUE, _START = b'"starts":[{"cause":', b'{"cause":'


class Contents(msgspec.Struct, frozen=True):
    """The value stored in place of a chunked one."""

    chunks: int
    size_bytes: int


def prefix_of(key: str) -> str:
    """The key prefix for the chunks of an entry."""
    return f"{CHUNKS}{key}"


def is_chunked(value: bytes) -> bool:
    """Whether this value refers to chunks."""
    return value.startswith(_HEADER_PREFIX)


def reassemble(key: str, value: bytes, chunks: Mapping[str, bytes]) -> bytes:
    """Reassemble an entry's value from `chunks`, indexed by key. Raises `Corrupt` if any are missing."""
    if not is_chunked(value):
        return value
    contents = msgspec.json.decode(value, type=Contents)
    joined = b"".join(chunks.get(_chunk_key(key, index), b"") for index in range(contents.chunks))
    if len(joined) != contents.size_bytes:
        raise Corrupt(f"cannot read the entry {key}: found {len(joined)} of {contents.size_bytes} bytes")
    return joined


class Chunks:
    """Stores values of any size, for a single writer."""

    def __init__(self, value_bytes_max: int) -> None:
        self._value_bytes_max = value_bytes_max
        self._digests: dict[str, list[bytes]] = {}  # by entry: the digests of the chunks in the store

    def read(self, entries: Iterable[tuple[str, bytes]]) -> list[tuple[str, bytes]]:
        """Return all entries with their values reassembled, omitting the chunk entries."""
        self._digests = {}
        plain: list[tuple[str, bytes]] = []
        chunks: dict[str, bytes] = {}
        for key, value in entries:
            if key.startswith(f"{CHUNKS}/"):
                chunks[key] = value
                digests = self._digests.setdefault(entry_of_chunk(key), [])
                digests += [b""] * (int(key.rpartition("/")[2]) - len(digests))  # an empty chunk may be lost unnoticed
                digests.append(_digest(value))
            else:
                plain.append((key, value))
        return [(key, reassemble(key, value, chunks)) for key, value in plain]

    def write(self, key: str, value: bytes | None) -> list[Op]:
        """The operations that set or delete an entry; they belong in one transaction."""
        old = self._digests.pop(key, [])
        chunks = (
            _split_queue(value, old) if value is not None and len(value) > QUEUE_BYTES_MIN and _QUEUE in value else []
        )
        if not chunks and value is not None and len(value) > self._value_bytes_max:
            chunks = _split(value)
        new = [_digest(chunk) for chunk in chunks]
        ops: list[Op] = [
            Put(_chunk_key(key, index), chunk)
            for index, chunk in enumerate(chunks)
            if index >= len(old) or old[index] != new[index]
        ]
        ops += [Delete(_chunk_key(key, index)) for index in range(len(new), len(old))]
        if value is None:
            return [*ops, Delete(key)]
        if new:
            self._digests[key] = new
            value = msgspec.json.encode(Contents(len(new), len(value)))
        return [*ops, Put(key, value)]


def _split(value: bytes) -> list[bytes]:
    return [value[offset : offset + CHUNK_BYTES] for offset in range(0, len(value), CHUNK_BYTES)]


def _split_queue(value: bytes, old: list[bytes]) -> list[bytes]:
    """Content-defined chunks, aligned with the digests of the stored ones. Empty if there would be too many."""
    head, *starts = value.split(_START)
    groups = [[head]]
    for start in starts:
        if zlib.crc32(start) % STARTS_PER_CHUNK == 0:
            groups.append([b""])
        groups[-1].append(start)
    chunks = [chunk for group in groups for chunk in _split(_START.join(group))]
    if len(chunks) > QUEUE_CHUNKS_MAX:
        return []
    old_indexes = {digest: index for index, digest in enumerate(old)}
    moves = (
        old_indexes[digest] - index
        for index, digest in enumerate(map(_digest, chunks))
        if index and digest in old_indexes
    )
    gap = next(moves, 0)
    return [chunks[0], *[b""] * (gap if gap <= len(chunks) else 0), *chunks[1:]]


def _chunk_key(key: str, index: int) -> str:
    return f"{prefix_of(key)}/{index:04d}"


def _digest(chunk: bytes) -> bytes:
    return blake2b(chunk, digest_size=16).digest()
