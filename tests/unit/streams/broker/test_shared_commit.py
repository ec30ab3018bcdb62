"""A shared commit makes many transactions durable with one sync, and each succeeds or fails by itself."""

import os
from types import SimpleNamespace

import pytest

from headworks.errors import Error, Refused, Unavailable
from headworks.streams.access import BrokerUser, Guest
from headworks.streams.broker.user_permissions import response_for
from headworks.streams.client.interface import Move
from headworks.streams.client.transactions import commit_shared
from headworks.streams.log.record_batch import Record, seal
from headworks.streams.log.segment import ActiveSegment
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.transactions import InitProducerId, OnePhaseCommit, SharedCommit
from support.inside import Inside

SOURCE, GROUPS = ("in", 0), ("a", "b", "c")


def move(group, offset, metadata="stage", partition=SOURCE):
    return Move(group, {partition: offset}, {partition: metadata})


def offsets(client):
    return [client.committed(group)[SOURCE].offset for group in GROUPS]


@pytest.fixture
def client(tmp_path):
    with Inside(tmp_path) as inside, inside.cluster(0.0) as client:
        for topic in ("in", "out", "state"):
            client.create_topic(topic, 2, {})
        yield client


@pytest.fixture
def writers(client):
    """A producer for each group, which has committed the offset 5."""
    writers = {group: client.transactions(group) for group in GROUPS}
    for group, writer in writers.items():
        writer.commit_records("in", [], move(group, 5))
    return writers


def advance_all(client, writers, offset):
    """Each producer writes its name to two topics. Returns whether each has committed."""
    commits = [
        writer.prepare("out", [record], move(group, offset), ("state", [record]))
        for group, writer in writers.items()
        for record in [Record(b"0", group.encode())]
    ]
    return [error is None for error in commit_shared(client, commits)]


def stored(client):
    topics = [client.fetch({(topic, 0): 0, (topic, 1): 0}) for topic in ("out", "state")]
    return [b"".join(record.value for batch in batches for record in batch.records) for batches in topics]


def test_all_transactions_are_durable_after_one_sync(client, writers, monkeypatch):
    assert advance_all(client, writers, 6) == [True] * 3
    syncs = []
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, syncs.append)
    assert advance_all(client, writers, 7) == [True] * 3
    assert (offsets(client), stored(client), len(syncs)) == ([7, 7, 7], [b"abcabc"] * 2, 1)


def test_a_fenced_producer_fails_by_itself_and_stays_unusable(client, writers):
    client.transactions("b")
    assert advance_all(client, writers, 9) == [True, False, True]
    assert (offsets(client), stored(client)) == ([9, 5, 9], [b"ac"] * 2)
    with pytest.raises(Unavailable, match="outcome"):
        advance_all(client, writers, 10)


def test_a_rejected_request_confirms_nothing(client, writers, monkeypatch):
    commits = [writers["a"].prepare("out", [], move("a", 6))]
    rejection = SharedCommit.Response(error=error_codes.CLUSTER_AUTHORIZATION_FAILED)
    monkeypatch.setattr(client, "ask", lambda *_: rejection)
    with pytest.raises(Error, match="cannot commit several transactions"):
        commit_shared(client, commits)


def test_a_transaction_may_have_no_offsets(client, writers):
    record = Record(b"0", b"a")
    commits = [writers["a"].prepare("out", [record], Move("a", {}, {}), ("state", [record]))]
    assert commit_shared(client, commits) == [None]
    assert (offsets(client), stored(client)) == ([5, 5, 5], [b"a"] * 2)


@pytest.mark.parametrize("fault", ["foreign producer", "no transaction", "repeated partition", "long metadata"])
def test_an_invalid_transaction_fails_by_itself(client, writers, fault):
    invalid, other = (writers[name].prepare("out", [Record(b"0", name.encode())], move(name, 6)) for name in "ab")
    request = invalid.request
    if fault == "foreign producer":
        request.batches = other.request.batches
    elif fault == "no transaction":
        (batch,) = invalid.batches.values()
        request.batches[0].records = seal(batch, 0, (request.producer_id, request.producer_epoch, 0))
    elif fault == "repeated partition":
        request.batches *= 2
    else:
        request.offsets[0].metadata = "x" * 10_000
    error, other_error = commit_shared(client, [invalid, other])
    assert isinstance(error, Refused) and other_error is None
    assert (offsets(client), stored(client)) == ([5, 6, 5], [b"b", b""])


def test_it_can_follow_an_ordinary_transaction(client, writers):
    writers["a"].append("out", [Record(b"0", b"o")])
    writers["a"].commit("a", {SOURCE: 6})
    assert advance_all(client, writers, 7) == [True] * 3
    assert (offsets(client), sorted(stored(client)[0])) == ([7, 7, 7], sorted(b"oabc"))


def test_a_producer_has_only_one_commit_in_progress(client, writers):
    first = writers["a"].prepare("out", [], move("a", 6))
    writers["a"]._has_failed = False
    errors = commit_shared(client, [first, writers["a"].prepare("out", [], move("a", 7))])
    assert ([error is None for error in errors], offsets(client)) == ([True, False], [6, 5, 5])


def test_a_producer_without_shared_commits_commits_a_single_topic_in_one_phase(writers):
    writers["a"].has_shared_commit = False
    prepared = writers["a"].prepare("out", [Record(b"0", b"a")], move("a", 6))
    assert [batch.topic for batch in prepared.request.batches] == [""]


def test_a_transaction_that_needs_several_requests_cannot_be_shared(writers):
    large = [Record(b"0", bytes(400_000))] * 2
    assert writers["a"].prepare("out", large, move("a", 6)) is None
    writers["b"].append("out", large[:1])
    assert writers["b"].prepare("out", [], move("b", 6)) is None
    writers["c"].has_shared_commit = False  # as on an edge node
    assert writers["c"].prepare("out", [], move("c", 6), ("state", large[:1])) is None


def test_a_full_disk_fails_the_entries(client, writers, monkeypatch):
    def full(*_):
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(ActiveSegment, "extend", full)
        assert advance_all(client, writers, 9) == [False] * 3
    assert offsets(client) == [5, 5, 5]


@pytest.mark.parametrize("user", [kind({}, ("*",), ("*",)) for kind in (BrokerUser, Guest)])
def test_only_the_platform_may_send_it(user):
    pending = SimpleNamespace(api=SharedCommit, request=SharedCommit.Request(commits=[]), version=0)
    response = response_for(user, pending, lambda _: pytest.fail("the request was handled"))
    assert response.error == error_codes.CLUSTER_AUTHORIZATION_FAILED
    pending = SimpleNamespace(
        api=InitProducerId, request=InitProducerId.Request(transaction=None, timeout_ms=1, shared_commit=True)
    )
    assert not response_for(user, pending, lambda given: given.request).shared_commit


def test_an_edge_node_may_not_name_another_topic_in_a_batch():
    edge = SimpleNamespace(is_edge=True, write=("own",), may_use_group=lambda _: True)
    batch = OnePhaseCommit.Request.Batch(number=0, records=b"", topic="other")
    request = OnePhaseCommit.Request(
        transaction="t", producer_id=1, producer_epoch=0, topic="own", batches=[batch], group="g", offsets=[]
    )
    response = response_for(edge, SimpleNamespace(api=OnePhaseCommit, request=request), pytest.fail)
    assert response.error == error_codes.TOPIC_AUTHORIZATION_FAILED
