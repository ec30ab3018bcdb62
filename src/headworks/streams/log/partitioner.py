"""The partition that Kafka's own clients choose for a key. Pure."""

import struct


def murmur2(data: bytes) -> int:
    """Kafka's hash of keys: 32 bits, unsigned."""
    length, m, mask = len(data), 0x5BD1E995, 0xFFFFFFFF
    h = 0x9747B28C ^ length
    aligned_length = length & ~3
    for (word,) in struct.iter_unpack("<I", data[:aligned_length]):
        k = word * m & mask
        h = h * m & mask ^ ((k ^ k >> 24) * m & mask)
    if aligned_length < length:
        h = (h ^ int.from_bytes(data[aligned_length:], "little")) * m & mask
    h = (h ^ h >> 13) * m & mask
    return h ^ h >> 15


def partition_of(key: bytes, partitions: int) -> int:
    """The partition that Kafka's clients choose for a key."""
    return (murmur2(key) & 0x7FFFFFFF) % partitions
