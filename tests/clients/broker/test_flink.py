"""Apache Flink against our broker, with its own connector."""

import pytest

from support.broker_clients import client, take_until
from support.broker_server import Running, Wire
from support.broker_talk import batch, create, produce
from support.foreign_clients import BUILD_S, FETCH_S, RUN_S, fetch_flink


@pytest.mark.slow  # the gate covers Kafka's Java client, which Flink uses
@pytest.mark.timeout(FETCH_S + BUILD_S + RUN_S)
def test_flink_writes_each_record_once(broker: Running, wire: Wire) -> None:
    """The job fails halfway and restarts, and then lists the open transactions of its output topic."""
    flink = fetch_flink()
    if flink is None:
        pytest.skip("Flink cannot be fetched here")
    create(wire, "flink-numbers")
    create(wire, "flink-copy")
    numbers = [b"%d" % number for number in range(300)]
    assert produce(wire, "flink-numbers", batch(*numbers)).error_code == 0
    done = flink.run(broker.address, "flink-numbers", "flink-copy", str(len(numbers)))
    assert (done.returncode, done.stdout) == (0, "ok\n"), done.stderr[-5000:]
    with client("confluent-kafka", broker.address) as user:
        member = user.join("after-flink", "flink-copy", committed=True)
        seen = take_until(member, lambda records: len(records) >= len(numbers))
        member.close()
    assert sorted(record.value or b"" for record in seen) == sorted(numbers)
