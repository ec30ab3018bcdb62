"""Groups, transactions and automatic topic creation on an in-process broker, without sockets.

The suite is that of `clients/broker`. `test_contract_in_process.py` covers the log alone.
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from clients.broker.test_contract import (
    test_a_compacted_topic_requires_keys,
    test_a_group_resumes_at_its_committed_offset,
    test_a_topic_is_created_on_first_write,
    test_members_share_partitions_and_take_over,
    test_positions_move_with_the_transaction,
    test_records_round_trip,
)
from headworks.streams.client import topics
from headworks.streams.client.embedded import EmbeddedClient
from support.inside import Inside, InsideUser

__all__ = [
    "test_a_compacted_topic_requires_keys",
    "test_a_group_resumes_at_its_committed_offset",
    "test_a_topic_is_created_on_first_write",
    "test_members_share_partitions_and_take_over",
    "test_positions_move_with_the_transaction",
    "test_records_round_trip",
]


@pytest.fixture
def inside(tmp_path: Path) -> Iterator[Inside]:
    with Inside(tmp_path) as broker:
        yield broker


@pytest.fixture
def user(inside: Inside) -> InsideUser:
    return InsideUser(inside)


@pytest.fixture
def name() -> str:
    return "orders"


@pytest.fixture
def cluster(inside: Inside) -> Iterator[EmbeddedClient]:
    with inside.cluster() as connected:
        yield connected


@pytest.fixture
def topic(cluster: EmbeddedClient, name: str) -> str:
    topics.create(cluster, name, 2, {})
    return name


@pytest.fixture
def compacted(inside: Inside) -> str:
    with inside.cluster() as cluster:
        topics.create(cluster, "compacted", 1, {"cleanup.policy": "compact"})
    return "compacted"
