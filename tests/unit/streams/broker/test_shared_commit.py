"""A shared commit advances many groups with one sync, and never undoes what a later request has committed."""

from __future__ import annotations

import os
from types import SimpleNamespace

import pytest

from headworks.streams.access import BrokerUser, Guest
from headworks.streams.broker.user_permissions import response_for
from headworks.streams.client.interface import Move
from headworks.streams.client.transactions import commit_shared
from headworks.streams.log.record_batch import Record
from headworks.streams.log.segment import ActiveSegment
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.transactions import SharedCommit
from support.inside import Inside

SOURCE, GROUPS = ("in", 0), ("a", "b", "c")


def move(group, offset, metadata="stage", partition=SOURCE):
    return Move(group, {partition: offset}, {partition: metadata})


def offsets(client):
    return [client.committed(group)[SOURCE].offset for group in GROUPS]


@pytest.fixture
def client(tmp_path):
    with Inside(tmp_path) as inside, inside.cluster(0.0) as client:
        client.create_topic("in", 2, {})
        yield client


@pytest.fixture
def writers(client):
    """A producer for each group, which has committed the offset 5."""
    writers = {group: client.transactions(group) for group in GROUPS}
    for group, writer in writers.items():
        writer.commit_records("in", [], move(group, 5))
    return writers


def advance_all(client, writers, offset):
    return commit_shared(client, [writer.advance(move(group, offset)) for group, writer in writers.items()])


def test_all_groups_advance_durably_with_one_sync(client, writers, monkeypatch):
    assert advance_all(client, writers, 6) == [True] * 3
    syncs = []
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, syncs.append)
    assert advance_all(client, writers, 7) == [True] * 3
    assert (offsets(client), len(syncs)) == ([7, 7, 7], 1)


def test_a_restart_does_not_replay_an_earlier_transaction_over_it(tmp_path):
    with Inside(tmp_path) as inside, inside.cluster(0.0) as client:
        client.create_topic("in", 1, {})
        (writer := client.transactions("a")).commit_records("in", [], move("a", 5))
        commit_shared(client, [writer.advance(move("a", 9))])
    with Inside(tmp_path) as inside, inside.cluster(0.0) as client:
        assert client.committed("a")[SOURCE] == (9, "stage")


@pytest.mark.parametrize(
    ("interfere", "kept"),
    [
        pytest.param(lambda client, _: client.transactions("b"), 5, id="fenced"),
        pytest.param(lambda client, _: client.commit_offsets("b", {SOURCE: 2}), 2, id="reset"),
        pytest.param(lambda _, writer: writer.commit_records("in", [], move("b", 20)), 20, id="overtaken"),
        pytest.param(lambda _, writer: writer.append("in", [Record(b"", b"")]), 5, id="open transaction"),
    ],
)
def test_one_entry_fails_by_itself(client, writers, interfere, kept):
    interfere(client, writers["b"])
    assert advance_all(client, writers, 9) == [True, False, True]
    assert offsets(client) == [9, kept, 9]


@pytest.mark.parametrize("partition", [("in", 1), ("in", 2), ("unknown", 0)])
def test_it_creates_no_offset(client, writers, partition):
    assert commit_shared(client, [writers["a"].advance(move("a", 9, partition=partition))]) == [False]
    assert list(client.committed("a")) == [SOURCE]


def test_an_offset_that_is_not_durable_yet_is_not_moved_back(client, writers):
    assert commit_shared(client, [writers["a"].advance(move("a", offset)) for offset in (9, 7, 9)]) == [
        True,
        False,
        True,
    ]
    assert offsets(client) == [9, 5, 5]


def test_a_full_disk_fails_the_entries(client, writers, monkeypatch):
    def full(*_):
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(ActiveSegment, "extend", full)
        assert advance_all(client, writers, 9) == [False] * 3
    assert offsets(client) == [5, 5, 5]


@pytest.mark.parametrize("user", [kind({}, ("*",), ("*",)) for kind in (BrokerUser, Guest)])
def test_only_the_platform_may_send_it(user):
    pending = SimpleNamespace(api=SharedCommit, request=SharedCommit.Request(advances=[]), version=0)
    response = response_for(user, pending, lambda _: pytest.fail("the request was handled"))
    assert response.error == error_codes.CLUSTER_AUTHORIZATION_FAILED
