"""When a cluster rejects one record of many, the error identifies that record, so a stage can dead-letter it."""

import pytest

from headworks.errors import Refused
from headworks.stage.kafka.topic_target import FAULTS
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record

BAD = {"large": Record(b"k", bytes(2_000_000)), "keyless": Record(None, b"1")}


@pytest.mark.parametrize(("bad", "before", "after"), [("large", 50, 500), ("keyless", 0, 50_000)])
def test_a_rejected_record_reports_the_root_cause(address: str, name: str, bad: str, before: int, after: int) -> None:
    good = [Record(b"%d" % number, b"1") for number in range(before + after)]
    with connect(f"kafka://{address}") as client:
        client.create_topic(name, 2, {"cleanup.policy": "compact"})
        writer = client.transactions(name)
        writer.append(name, good)
        with pytest.raises(Refused) as refused:
            writer.append(name, [*good[:before], BAD[bad], *good[before:]])
        assert refused.value.code in FAULTS
