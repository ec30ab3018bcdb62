"""Apache Kafka's own dump tool reads our segments: transactions, compacted batches, indexes."""

import re
from pathlib import Path

import pytest

from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.record_batch import Record
from support.apache import FIRST_S, java, why_not
from support.log_batches import NOW_MS, sent_by, values

DUMP = "kafka.tools.DumpLogSegments"


@pytest.mark.timeout(FIRST_S)
def test_apaches_dump_tool_reads_our_segments(tmp_path: Path) -> None:
    if why_not():
        pytest.skip(why_not())
    with Log.open(tmp_path) as log:
        log.create("t", configs={"cleanup.policy": "compact", "segment.bytes": "30000"})
        partition = log.partition("t")
        assert isinstance(partition, Partition)
        for sequence, commit in enumerate((False, True)):
            batch = sent_by((1, 0), sequence, values("a", key=b"%d" % sequence), transactional=True)
            partition.append(batch, now_ms=NOW_MS)
            partition.end_transaction(1, 0, commit=commit, coordinator_epoch=3, now_ms=NOW_MS)
        for number in range(500):
            record = Record(b"%d" % (number % 300), b"v" * 150, (("h", b"x"),), NOW_MS + number)
            partition.write([record], now_ms=NOW_MS + number)
        log.flush()
        (job,) = log.maintain(NOW_MS + 1000)
        job.run()
        assert job.finish() > 0
        left = partition.count()
    files = {suffix: sorted(partition.folder.glob(f"*{suffix}")) for suffix in (".log", ".index", ".timeindex")}
    output = java(DUMP, "--deep-iteration", "--print-data-log", "--files", ",".join(map(str, files[".log"]))).stdout
    assert output.count("isvalid: true") > 300 and "isvalid: false" not in output
    assert len(re.findall(r"^\| offset: .* payload: ", output, re.MULTILINE)) == left
    assert "endTxnMarker: ABORT coordinatorEpoch: 3" in output and "endTxnMarker: COMMIT coordinatorEpoch: 3" in output
    assert "deleteHorizonMs: OptionalLong[" in output
    indexes = [*files[".index"], *files[".timeindex"]]
    output = java(DUMP, "--files", ",".join(map(str, indexes))).stdout
    assert output.count("offset: ") > 20 and "mismatch" not in output.lower() and "out of order" not in output.lower()
