"""Exported segments keep the offset range and all committed records of logs with random gaps."""

import random
from pathlib import Path

import pytest

from headworks.streams.client.interface import StoredBatch
from headworks.streams.client.records import committed
from headworks.streams.hosted.segments import write_segments
from headworks.streams.log.producer_state import TRANSACTIONAL
from headworks.streams.log.record_batch import Record, fault, pack, read_header, seal, unpack
from headworks.streams.log.topic_settings import INT_MAX, TopicSettings


@pytest.mark.parametrize("seed", range(30))
def test_exported_segments_preserve_offsets(seed: int, tmp_path: Path) -> None:
    chance, gaps, batches = random.Random(seed), (0, 0, 1, 7, 1 << 32), []
    start = end = chance.choice(gaps)
    for _ in range(chance.randint(1, 8)):
        records = [Record(b"k", chance.randbytes(20), (), 5)] * chance.randint(1, 3)
        data = seal(pack(records), end + chance.choice(gaps), (9, 1, 0), TRANSACTIONAL)
        header = read_header(data)
        assert header is not None
        batches.append(StoredBatch("t", 0, header, data, chance.random() < 0.6))
        end = header.last_offset + 1 + chance.choice(gaps)
    write_segments(iter(batches), start, end, tmp_path, TopicSettings(segment_bytes=300))

    paths, following, copied = sorted(tmp_path.iterdir()), start, []
    for path in paths:
        for header, data, _ in committed(path.read_bytes(), []):
            assert not fault(header, data) and header.producer_id == -1 and not header.attributes & TRANSACTIONAL
            assert following <= header.base_offset and 0 <= header.last_offset - int(path.stem) <= INT_MAX
            following = header.last_offset + 1
            copied += unpack(data)
    assert (int(paths[0].stem), following) == (start, end)
    assert copied == [record for batch in batches for record in batch.records]
