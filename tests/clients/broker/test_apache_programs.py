"""Apache Kafka's command-line tools against our broker, invoked as in Kafka's documentation."""

import re
from collections.abc import Iterator

import pytest

from support.apache import java, why_not
from support.broker_server import Running, Wire
from support.broker_talk import fetch
from support.waiting import TIMEOUT_S

TOOLS = "org.apache.kafka.tools"


class Programs:
    """Runs the tools against the broker and returns their stdout."""

    def __init__(self, address: str) -> None:
        self.address = address

    def run(self, main: str, *arguments: str, given: str = "") -> str:
        done = java(main, "--bootstrap-server", self.address, *arguments, given=given)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture(scope="module")
def programs(broker: Running) -> Iterator[Programs]:
    if why_not():
        pytest.skip(why_not())
    yield Programs(broker.address)


def test_the_topic_console_and_group_tools_work(programs: Programs) -> None:
    """Create a topic, produce, consume in a group, inspect the lag and reset the offsets."""
    topics = f"{TOOLS}.TopicCommand"
    programs.run(topics, "--create", "--topic", "console", "--partitions", "2", "--config", "retention.ms=7000000")
    assert "PartitionCount: 2" in programs.run(topics, "--describe", "--topic", "console")
    typed = "".join(f"key:{number}\n" for number in range(5))
    with_keys = ("--property", "parse.key=true", "--property", "key.separator=:")
    programs.run(
        f"{TOOLS}.ConsoleProducer", "--topic", "console", "--compression-codec", "lz4", *with_keys, given=typed
    )
    seen = programs.run(
        f"{TOOLS}.consumer.ConsoleConsumer", "--topic", "console", "--group", "readers", "--from-beginning",
        "--max-messages", "5", "--timeout-ms", "120000", "--property", "print.key=true",
    )  # fmt: skip
    assert seen.splitlines() == [f"key\t{number}" for number in range(5)]
    groups = f"{TOOLS}.consumer.group.ConsumerGroupCommand"
    described = programs.run(groups, "--describe", "--group", "readers")
    rows = [line.split()[3:6] for line in described.splitlines() if line.startswith("readers ")]
    assert sorted(rows) in (sorted([["5", "5", "0"], ["-", "0", "-"]]), sorted([["5", "5", "0"], ["0", "0", "0"]]))
    moved = programs.run(
        groups, "--reset-offsets", "--group", "readers", "--topic", "console", "--to-earliest", "--execute"
    )
    assert len(re.findall(r"^readers +console +\d +0", moved, re.MULTILINE)) == 2


@pytest.mark.slow
def test_the_config_and_offset_tools_work(programs: Programs) -> None:
    programs.run(f"{TOOLS}.TopicCommand", "--create", "--topic", "settings")
    this = ("--entity-type", "topics", "--entity-name", "settings")
    programs.run("kafka.admin.ConfigCommand", "--alter", *this, "--add-config", "retention.ms=5000")
    assert "retention.ms=5000" in programs.run("kafka.admin.ConfigCommand", "--describe", *this)
    assert programs.run(f"{TOOLS}.GetOffsetShell", "--topic", "settings").split() == ["settings:0:0"]
    assert '"partition":"settings-0"' in programs.run(f"{TOOLS}.LogDirsCommand", "--describe")


@pytest.mark.slow
def test_a_hanging_transaction_is_found_and_ended(programs: Programs) -> None:
    """Afterwards, read_committed consumers continue and the producer can begin a new transaction."""
    from confluent_kafka import Producer

    tool, topic_partition = f"{TOOLS}.TransactionsCommand", ("--topic", "hanging", "--partition", "0")
    programs.run(f"{TOOLS}.TopicCommand", "--create", "--topic", "hanging")
    patient = {"transaction.timeout.ms": 600_000}  # the programs start slowly on a busy machine
    producer = Producer({"bootstrap.servers": programs.address, "transactional.id": "hangs", **patient})
    producer.init_transactions(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce("hanging", b"never", partition=0)
    producer.flush(TIMEOUT_S)
    assert re.search(r"^hangs\s.*Ongoing", programs.run(tool, "list"), re.MULTILINE)
    assert "hanging-0" in programs.run(tool, "describe", "--transactional-id", "hangs")
    assert re.search(r"\s0\s*$", programs.run(tool, "describe-producers", *topic_partition), re.MULTILINE), (
        "its first offset"
    )
    programs.run(tool, "abort", *topic_partition, "--start-offset", "0")
    with Wire(programs.address) as wire:
        seen = fetch(wire, "hanging", 0, isolation=1)
    assert (seen.last_stable_offset, len(seen.aborted_transactions)) == (2, 1)
    producer.abort_transaction(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce("hanging", b"then", partition=0)
    producer.commit_transaction(TIMEOUT_S)


@pytest.mark.slow
def test_the_performance_tools_work(programs: Programs) -> None:
    records = ("--topic", "perf", "--num-records", "50000", "--record-size", "100", "--throughput", "-1")
    to = ("--producer-props", f"bootstrap.servers={programs.address}")
    for more in ((), ("--transactional-id", "perf", "--transaction-duration-ms", "100")):
        done = java(f"{TOOLS}.ProducerPerformance", *records, *to, *more)
        assert re.search(r"^50000 records sent", done.stdout, re.MULTILINE), done.stdout + done.stderr
    read = programs.run(
        f"{TOOLS}.ConsumerPerformance", "--topic", "perf", "--messages", "100000", "--timeout", "120000"
    )
    assert int(read.splitlines()[-1].split(", ")[4]) >= 100_000
