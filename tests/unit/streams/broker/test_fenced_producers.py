"""A fenced producer cannot add to a transaction after another has taken over its transactional id."""

from pathlib import Path

import pytest

from headworks.streams.broker.coordinator.transaction import EPOCH_MAX, Transaction
from headworks.streams.broker.transaction_coordinator import TransactionCoordinator
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import TopicPartitions
from headworks.streams.protocol.transactions import AddPartitionsToTxn, InitProducerId
from support.inside import Inside


def test_a_fenced_producer_cannot_add_partitions(tmp_path: Path) -> None:
    with Inside(tmp_path) as inside, inside.cluster() as cluster:
        cluster.create_topic("orders", 1, {})
        init = InitProducerId.Request(transaction="t", timeout_ms=60_000)
        old, new = cluster.ask(InitProducerId, init), cluster.ask(InitProducerId, init)

        def add(producer: InitProducerId.Response) -> int:
            ids = {"producer_id": producer.producer_id, "producer_epoch": producer.producer_epoch}
            topics = [TopicPartitions(name="orders", partitions=[0])]
            answer = cluster.ask(AddPartitionsToTxn, AddPartitionsToTxn.Request(transaction="t", **ids, topics=topics))
            code: int = answer.topics[0].partitions[0].error
            return code

        assert add(old) in {error_codes.PRODUCER_FENCED, error_codes.INVALID_PRODUCER_EPOCH}
        assert add(new) == error_codes.NONE


@pytest.mark.parametrize("is_open", [False, True])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_producer_may_ask_for_its_new_epoch_again_after_a_restart(
    tmp_path: Path, is_open: bool, is_replaced: bool
) -> None:
    """The broker crashed before its response arrived."""
    first = InitProducerId.Request(transaction="t", timeout_ms=60_000)
    with Inside(tmp_path) as inside, inside.cluster() as cluster:
        cluster.create_topic("orders", 1, {})
        old = cluster.ask(InitProducerId, first)
        ids = {"transaction": "t", "producer_id": old.producer_id, "producer_epoch": old.producer_epoch}
        if is_open:
            topics = [TopicPartitions(name="orders", partitions=[0])]
            cluster.ask(AddPartitionsToTxn, AddPartitionsToTxn.Request(**ids, topics=topics))
        again = InitProducerId.Request(**ids, timeout_ms=60_000)
        lost = cluster.ask(InitProducerId, first if is_replaced else again)
        assert lost.producer_epoch > old.producer_epoch
    with Inside(tmp_path) as inside, inside.cluster() as cluster:
        fenced = InitProducerId.Response(error=error_codes.PRODUCER_FENCED)
        assert cluster.ask(InitProducerId, again) == (fenced if is_replaced else lost)


def test_a_producer_that_timed_out_in_its_last_epoch_needs_a_new_id() -> None:
    transaction = Transaction("t", producer_id=7, epoch=EPOCH_MAX)
    transaction.fence(may_return=True)
    assert transaction.may_init(7, EPOCH_MAX, 1000) == error_codes.NONE
    assert not transaction.init(7, EPOCH_MAX, 1000, now_ms=0)


def test_a_producer_stays_fenced_when_the_broker_ends_before_its_successor_has_an_epoch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = InitProducerId.Request(transaction="t", timeout_ms=60_000)
    unavailable = InitProducerId.Response(error=error_codes.CONCURRENT_TRANSACTIONS)
    with Inside(tmp_path) as inside, inside.cluster() as cluster, monkeypatch.context() as patch:
        cluster.create_topic("orders", 1, {})
        old = cluster.ask(InitProducerId, first)
        ids = {"transaction": "t", "producer_id": old.producer_id, "producer_epoch": old.producer_epoch}
        topics = [TopicPartitions(name="orders", partitions=[0])]
        cluster.ask(AddPartitionsToTxn, AddPartitionsToTxn.Request(**ids, topics=topics))
        patch.setattr(TransactionCoordinator, "_init", lambda _, pending, __: pending.answer(unavailable))
        assert cluster.ask(InitProducerId, first) == unavailable
    with Inside(tmp_path) as inside, inside.cluster() as cluster:
        again = InitProducerId.Request(**ids, timeout_ms=60_000)
        assert cluster.ask(InitProducerId, again).error == error_codes.PRODUCER_FENCED
