"""kafka-python's integration tests against our broker. docs/topics/kafka-clients.md lists the exclusions."""

import re

import pytest

from support.broker_server import Running, Wire
from support.broker_talk import create
from support.foreign_clients import FETCH_S, RUN_S
from support.kafka_python_suite import KAFKA_VERSION, fetch_kafka_pythons_tests

NOT_THERE = (  # requests that we do not advertise, or that one node cannot carry out
    "acls", "alter_replica_log_dirs", "metadata_quorum", "alter_partition_reassignments",
    "describe_topic_partitions", "list_config_resources", "ssl", "sasl",
)  # fmt: skip
OTHERWISE = (
    "create_partitions",  # expects broker id 0; ours is 1
    "describe_configs_broker_resource",  # needs an unsupported setting
)
PASSING_MIN = 30


@pytest.mark.slow
@pytest.mark.timeout(FETCH_S + RUN_S)
def test_the_kafka_python_suite_passes(broker: Running) -> None:
    tests = fetch_kafka_pythons_tests()
    if tests is None:
        pytest.skip("the client's package cannot be fetched here")
    with Wire(broker.address) as wire:
        create(wire, "transactional_test_topic", 4)  # they expect more partitions than a new topic has
    done = tests.run(
        broker.address,
        *("-k", f"not ({' or '.join(NOT_THERE + OTHERWISE)})"),
        KAFKA_URI=f"kafka://{broker.address}",
        KAFKA_VERSION=KAFKA_VERSION,
        PYTHONPATH=str(tests.folder),
    )
    assert done.returncode == 0, done.stdout[-5000:]
    passed = re.search(r"(\d+) passed", done.stdout)
    assert passed and int(passed[1]) >= PASSING_MIN, done.stdout[-2000:]
