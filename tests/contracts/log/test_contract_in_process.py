"""Runs the Kafka contract suite of `clients/broker` directly on the log, without a broker."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from clients.broker.test_contract import (
    test_a_compacted_topic_requires_keys,
    test_a_group_resumes_at_its_committed_offset,
    test_an_aborted_transaction_is_not_seen,
    test_compressed_records_round_trip,
    test_records_round_trip,
)
from headworks.streams.log.log import Log
from support.log_client import InProcess

__all__ = [
    "test_a_compacted_topic_requires_keys",
    "test_a_group_resumes_at_its_committed_offset",
    "test_an_aborted_transaction_is_not_seen",
    "test_compressed_records_round_trip",
    "test_records_round_trip",
]


@pytest.fixture
def user(tmp_path: Path) -> Iterator[InProcess]:
    with Log.open(tmp_path) as log:
        yield InProcess(log)


@pytest.fixture
def name() -> str:
    return "orders"


@pytest.fixture
def topic(user: InProcess, name: str) -> str:
    return user.log.create(name, partitions=2).name


@pytest.fixture
def compacted(user: InProcess) -> str:
    return user.log.create("compacted", configs={"cleanup.policy": "compact"}).name
