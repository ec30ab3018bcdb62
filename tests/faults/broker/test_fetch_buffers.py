"""The broker reuses the memory of fetch responses; page faults would otherwise dominate its CPU time."""

import mmap
from pathlib import Path

from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import running
from support.ports import own_folder
from support.stages import consume

BATCHES, BATCH_BYTES = 50, 1_000_000


def test_reading_a_backlog_causes_few_page_faults() -> None:
    with running(own_folder()) as broker, connect(broker.address) as client:

        def page_faults() -> int:
            assert broker.process is not None
            return int(Path(f"/proc/{broker.process.pid}/stat").read_text().rpartition(")")[2].split()[7])

        client.create_topic("backlog", 1, {})
        producer = client.producer()
        for _ in range(BATCHES):
            producer.append("backlog", [Record(None, bytes(BATCH_BYTES))])
        broker.kill()  # for a heap that the writes have not grown
        before = page_faults()
        assert len(consume(broker.address, "backlog")) == BATCHES
        assert (page_faults() - before) * mmap.PAGESIZE < BATCHES * BATCH_BYTES / 4
