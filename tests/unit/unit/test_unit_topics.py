"""`headworks.unit.topics` when no records arrive, and when the broker is unavailable."""

import logging
from itertools import islice
from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.streams.client import retry
from headworks.unit.topics import Topics
from support.inside import Inside
from support.ports import free_port


def test_a_program_reports_that_it_is_waiting_for_the_broker(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise it would appear to hang."""
    monkeypatch.setattr(retry, "SILENT_S", 0.0)
    with caplog.at_level(logging.WARNING), pytest.raises(Unavailable):
        Topics(f"127.0.0.1:{free_port()}", patience_s=0.1).write("orders", "soup")
    (message,) = caplog.messages
    assert message.startswith("cannot ") and message.endswith("; retrying")


def test_batches_are_empty_while_the_topic_is_idle(tmp_path: Path) -> None:
    with Inside(tmp_path) as inside, inside.cluster() as cluster:
        topics = Topics("inside:1", "reader")
        topics.__dict__["_cluster"] = cluster
        topics.write_all("orders", [(None, "soup"), (None, "bread")])
        batches = [[message.json() for message in batch] for batch in islice(topics.batches("orders"), 2)]
    assert batches == [["soup", "bread"], []]


@pytest.mark.parametrize(("commit_every_s", "offset"), [(0, 3), (3600, 1)])
def test_commits_can_be_made_less_frequent(tmp_path: Path, commit_every_s: float, offset: int) -> None:
    with Inside(tmp_path) as inside, inside.cluster() as cluster:
        topics = Topics("inside:1", "reader")
        topics.__dict__["_cluster"] = cluster
        batches = topics.batches("orders", commit_every_s=commit_every_s)
        for value in (10**30, float("inf"), "ü", {"n": 0.1}):
            topics.write("orders", value)
            assert [message.json() for message in next(batches)] == [value]
        assert cluster.committed("reader")["orders", 0].offset == offset
        batches.close()
