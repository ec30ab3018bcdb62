"""Responses to cluster inspection tools, and which producers may restart."""

import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from headworks.streams.access import AccessFile
from headworks.streams.broker.coordinator.transaction import Transaction, TransactionState
from headworks.streams.broker.inspection import InspectionHandler
from headworks.streams.broker.pending_request import handlers_of
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.log import Log
from headworks.streams.log.partition import Partition
from headworks.streams.log.topic_settings import settings_of
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import Api, TopicPartitions
from headworks.streams.protocol.inspection import DescribeProducers, ElectLeaders, ListTransactions
from support.log_batches import NOW_MS, sent_by, values

MINUTE_MS = 60_000
PLACES = [TopicPartitions(name="t", partitions=[0, 1])]


class Tool:
    """Inspects a log with the single-partition topic `t` and these transactions."""

    def __init__(self, log: Log, loop: EventLoop) -> None:
        self.log, self.transactions = log, dict[str, Transaction]()
        self._methods = handlers_of(InspectionHandler(log, loop, self.transactions, AccessFile(log.home)))

    def ask(self, kind: type[Api], request: object) -> Any:
        return self._methods[kind](SimpleNamespace(request=request))  # type: ignore[arg-type]


@pytest.fixture
def tool(tmp_path: Path) -> Iterator[Tool]:
    loop = EventLoop()
    with Log.open(tmp_path, wake=loop.wake, soon=loop.last) as log:
        log.create("t")
        yield Tool(log, loop)
    loop.close()


def test_producers_are_shown_with_the_beginning_of_their_open_transaction(tool: Tool) -> None:
    partition = tool.log.partition("t")
    assert isinstance(partition, Partition)
    partition.append(sent_by((7, 2), 0, values("a", "b", "c")), now_ms=NOW_MS)
    partition.append(sent_by((8, 0), 0, values("d"), transactional=True), now_ms=NOW_MS)
    known, missing = tool.ask(DescribeProducers, DescribeProducers.Request(topics=PLACES)).topics[0].partitions
    producers = {
        producer.producer_id: (producer.epoch, producer.last_sequence, producer.transaction_start)
        for producer in known.producers
    }
    assert producers == {7: (2, 2, -1), 8: (0, 0, 3)}
    assert (known.error, missing.error) == (error_codes.NONE, error_codes.UNKNOWN_TOPIC)


def test_transactions_are_listed_by_state_producer_and_age(tool: Tool) -> None:
    now_ms = round(time.time() * 1000)
    for transaction in (
        Transaction("idle", 1, changed_ms=now_ms),  # it has none now, however old it is
        Transaction("new", 2, stage=TransactionState.ONGOING, started_ms=now_ms),
        Transaction("hangs", 3, stage=TransactionState.ONGOING, started_ms=now_ms - 2 * MINUTE_MS),
    ):
        tool.transactions[transaction.name] = transaction

    def listed(**asked: Any) -> list[str]:
        request = ListTransactions.Request(**{"states": [], "producer_ids": [], **asked})
        return [transaction.transaction for transaction in tool.ask(ListTransactions, request).transactions]

    assert listed() == ["idle", "new", "hangs"]
    assert listed(older_than_ms=MINUTE_MS) == ["hangs"]
    assert listed(states=["Ongoing"]) == ["new", "hangs"]
    assert listed(producer_ids=[1, 2]) == ["idle", "new"]
    odd = ListTransactions.Request(states=["Odd"], producer_ids=[])
    assert tool.ask(ListTransactions, odd).unknown_states == ["Odd"]


def test_only_partitions_that_exist_have_a_leader(tool: Tool) -> None:
    topics = [TopicPartitions(name="t", partitions=[0, 1]), TopicPartitions(name="none", partitions=[0])]
    answer = tool.ask(ElectLeaders, ElectLeaders.Request(topics=topics))
    assert [[partition.error for partition in topic.partitions] for topic in answer.topics] == [
        [error_codes.ELECTION_NOT_NEEDED, error_codes.UNKNOWN_TOPIC],
        [error_codes.UNKNOWN_TOPIC],
    ]


def test_a_forgotten_transactional_id_starts_from_zero_for_any_client() -> None:
    forgotten = Transaction("t")
    assert forgotten.may_init(7, 3, MINUTE_MS) == error_codes.NONE
    assert not forgotten.init(7, 3, MINUTE_MS, now_ms=0), "it needs a new producer id"
    forgotten.renew(8)
    assert forgotten.may_init(7, 3, MINUTE_MS) == error_codes.PRODUCER_FENCED, "now it is known, and not as 7"


WITHOUT_EFFECT = {
    "compression.type": "zstd", "compression.gzip.level": "6", "compression.lz4.level": "9",
    "compression.zstd.level": "5", "remote.log.copy.disable": "false", "remote.log.delete.on.disable": "false",
    "remote.copy.lag.ms": "-2", "remote.copy.lag.bytes": "-2", "errors.deadletterqueue.group.enable": "false",
    "preallocate": "true", "max.decompressed.message.bytes": "1000", "index.interval.bytes": "8192",
    "unclean.leader.election.enable": "true",
}  # fmt: skip


@pytest.mark.parametrize("name", WITHOUT_EFFECT)
def test_settings_without_effect_are_accepted(name: str) -> None:
    """MirrorMaker creates topics with all settings of the source, and without any when one is refused."""
    assert settings_of({"cleanup.policy": "compact", name: WITHOUT_EFFECT[name]}).compact
