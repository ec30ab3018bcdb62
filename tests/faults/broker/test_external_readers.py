"""Losses in an external cluster are detected from offsets alone. The cluster is a broker without declared readers."""

from __future__ import annotations

import time
import uuid

import pytest

from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.declared_readers import DeclaredReaders
from headworks.streams.log.record_batch import Record
from headworks.streams.retention_report import RetentionReport, Risk
from headworks.system.processes import remote_readers
from support.broker_server import running

GROUP = "main.report"
READERS = DeclaredReaders(units={GROUP: "main/report"})


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with running(tmp_path_factory.mktemp("broker")) as broker, EmbeddedClient(broker.address, 30.0) as connected:
        yield connected


class Backlog:
    """A group that had read one of three records at the first check."""

    def __init__(self, client, age_s=600):
        self.client, self.topic = client, uuid.uuid4().hex
        self.external = remote_readers.ExternalReaders()
        self.create(age_s)
        self.commit(1)
        assert self.inspect() == RetentionReport()

    def create(self, age_s):
        self.client.create_topic(self.topic, 1, {})
        self.client.producer().append(self.topic, [Record(None, b"1", (), int((time.time() - age_s) * 1000))] * 3)

    def commit(self, offset):
        self.client.commit_offsets(GROUP, {(self.topic, 0): offset})

    def expire(self):
        self.client.delete_records([(self.topic, 0)])

    def inspect(self, only_group=""):
        return self.external.inspect(self.client, READERS, {}, only_group)


def test_an_offset_reset_between_two_checks_is_reported_for_an_hour(client, monkeypatch):
    backlog = Backlog(client)
    backlog.expire()
    backlog.commit(3)
    for _ in range(2):
        assert backlog.inspect() == RetentionReport(risks=[Risk(GROUP, backlog.topic, "overtaken")])
    monotonic = time.monotonic
    monkeypatch.setattr(time, "monotonic", lambda: monotonic() + 3600)
    assert backlog.inspect() == RetentionReport()


def test_records_that_expire_after_the_group_has_caught_up_are_not_reported(client):
    backlog = Backlog(client)
    backlog.commit(3)
    assert backlog.inspect() == RetentionReport()
    backlog.expire()
    assert backlog.inspect() == RetentionReport()


def test_a_group_without_lag_may_purge_the_records_that_it_has_read(client):
    backlog = Backlog(client, age_s=0)
    backlog.commit(3)
    backlog.expire()
    assert backlog.inspect() == RetentionReport()


@pytest.mark.parametrize("only_group", ["", GROUP])
def test_a_proven_loss_is_not_also_reported_as_a_risk(client, only_group):
    backlog = Backlog(client)
    backlog.expire()
    report = backlog.inspect(only_group)
    assert [(gap.first, gap.end) for gap in report.gaps] == [(1, 3)] and not report.risks
    backlog.commit(3)
    assert backlog.inspect() == RetentionReport()


def test_offsets_of_a_deleted_topic_are_not_compared_with_its_successor(client):
    backlog = Backlog(client)
    client.delete_topic(backlog.topic)
    backlog.create(age_s=0)
    backlog.commit(3)
    backlog.expire()
    assert backlog.inspect() == RetentionReport()
