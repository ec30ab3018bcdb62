"""Losses in an external cluster are detected from offsets alone. The cluster is a broker without declared readers."""

import time
import uuid

import pytest

from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.declared_readers import DeclaredReaders
from headworks.streams.log.record_batch import Record
from headworks.streams.retention_report import RetentionReport, Skip
from headworks.system.processes import remote_readers
from support.broker_server import running

GROUP = "main.report"
SIZE_LIMIT = {"retention.bytes": "1000000000"}
READERS = DeclaredReaders(units={GROUP: "main/report"})


@pytest.fixture(scope="module")
def client(tmp_path_factory):
    with running(tmp_path_factory.mktemp("broker")) as broker, EmbeddedClient(broker.address, 30.0) as connected:
        yield connected


@pytest.fixture(autouse=True)
def no_topics_left(client):
    yield
    for topic, _ in client.committed(GROUP):
        client.delete_topic(topic)


def limits(time_s):
    return {"retention.ms": str(time_s * 1000)}


class Backlog:
    """A group that had read one of three records at the first check."""

    def __init__(self, client, age_s=600, configs=SIZE_LIMIT):
        self.client, self.topic = client, uuid.uuid4().hex
        self.external = remote_readers.ExternalReaders()
        self.create(age_s, configs)
        self.commit(1)
        assert self.inspect() == RetentionReport()

    def create(self, age_s, configs=SIZE_LIMIT):
        self.client.create_topic(self.topic, 1, configs)
        self.client.producer().append(self.topic, [Record(None, b"1", (), int((time.time() - age_s) * 1000))] * 3)

    def commit(self, offset):
        self.client.commit_offsets(GROUP, {(self.topic, 0): offset})

    def expire(self):
        self.client.delete_records([(self.topic, 0)])

    def inspect(self, only_group=""):
        return self.external.inspect(self.client, READERS, {}, only_group)


@pytest.mark.parametrize(
    ("age_s", "configs"), [(4 * 86_400, {}), (2000, limits(3600)), (55, limits(100)), (600, SIZE_LIMIT)]
)
def test_an_offset_reset_between_two_checks_is_reported_once(client, age_s, configs):
    backlog = Backlog(client, age_s, configs)
    backlog.expire()
    backlog.commit(3)
    assert backlog.inspect(GROUP) == RetentionReport()
    assert backlog.inspect() == RetentionReport(skips=[Skip(GROUP, backlog.topic)])
    assert backlog.inspect() == RetentionReport()


def test_a_batch_job_may_purge_its_records_long_before_they_expire(client):
    backlog = Backlog(client, 600, limits(86_400))
    assert backlog.external.next_check_s > 60
    backlog.commit(3)
    backlog.expire()
    assert backlog.inspect() == RetentionReport()


def test_a_skip_after_a_reduction_of_the_retention_is_reported(client):
    backlog = Backlog(client, 600, limits(86_400))
    client.change_configs(backlog.topic, limits(20))
    backlog.expire()
    backlog.commit(3)
    assert backlog.inspect().skips == [Skip(GROUP, backlog.topic)]
    assert backlog.external.next_check_s == 10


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
def test_a_proven_loss_is_not_also_reported_as_a_skip(client, only_group):
    backlog = Backlog(client)
    backlog.expire()
    report = backlog.inspect(only_group)
    assert [(gap.first, gap.end) for gap in report.gaps] == [(1, 3)] and not report.skips
    backlog.commit(3)
    assert backlog.inspect() == RetentionReport()


def test_offsets_of_a_deleted_topic_are_not_compared_with_its_successor(client):
    backlog = Backlog(client)
    client.delete_topic(backlog.topic)
    backlog.create(age_s=0)
    backlog.commit(3)
    backlog.expire()
    assert backlog.inspect() == RetentionReport()


def test_a_deletion_during_a_check_hides_no_other_loss(client, monkeypatch):
    lost, expiring = Backlog(client), Backlog(client)
    lost.expire()
    fetch = client.fetch

    def fetch_after_expiry(positions):
        expiring.expire()
        return fetch(positions)

    monkeypatch.setattr(client, "fetch", fetch_after_expiry)
    report = expiring.inspect()
    assert [gap.topic for gap in report.gaps] == [lost.topic]
    assert report.skips == [Skip(GROUP, expiring.topic)]


def test_one_fetch_serves_all_topics(client, monkeypatch):
    *_, backlog = (Backlog(client) for _ in range(5))
    fetch = client.fetch
    partition_counts = []

    def counting_fetch(positions):
        partition_counts.append(len(positions))
        return fetch(positions)

    monkeypatch.setattr(client, "fetch", counting_fetch)
    assert backlog.inspect() == RetentionReport()
    assert partition_counts == [5]
