"""Compressed batches: damaged ones, bombs, and snappy in the two wrappings that producers use."""

import gzip

import cramjam
import pytest

from headworks.errors import Corrupt, Refused
from headworks.streams.log.record_batch import GZIP, LZ4, SNAPPY, ZSTD, decompress

PLAIN = b"so much of the same " * 500
PACKED = {
    GZIP: gzip.compress(PLAIN),
    SNAPPY: bytes(cramjam.snappy.compress_raw(PLAIN)),
    LZ4: bytes(cramjam.lz4.compress(PLAIN)),
    ZSTD: bytes(cramjam.zstd.compress(PLAIN)),
}


@pytest.mark.parametrize("codec", PACKED)
def test_each_codec_decompresses_within_a_size_limit(codec: int) -> None:
    body = PACKED[codec]
    assert decompress(codec, body, len(PLAIN)) == PLAIN
    with pytest.raises(Refused) as caught:
        decompress(codec, body, len(PLAIN) - 1)
    assert caught.value.code == "too_large"
    with pytest.raises(Corrupt):
        decompress(codec, body[:-5], len(PLAIN))


def test_java_snappy_framing_is_decoded() -> None:
    blocks = [bytes(cramjam.snappy.compress_raw(part)) for part in (PLAIN[:1000], PLAIN[1000:])]
    body = b"\x82SNAPPY\x00" + bytes(8) + b"".join(len(block).to_bytes(4, "big") + block for block in blocks)
    assert decompress(SNAPPY, body, len(PLAIN)) == PLAIN


def test_unknown_codecs_are_refused() -> None:
    with pytest.raises(Refused, match="codec 7"):
        decompress(7, b"", 10)
