"""The client for external clusters commits with a read, as the embedded one does."""

from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import running
from support.ports import own_folder
from support.waiting import wait_for


def test_a_read_commits_the_records_before_it() -> None:
    with running(own_folder()) as broker, connect(f"kafka://{broker.address}") as client:
        client.create_topic("raw", 1, {})
        client.producer().append("raw", [Record(None, b"a")])
        with client.consumer("g", ["raw"]) as member:
            wait_for(lambda: list(member.read(100)), "the record")
            assert not list(member.read(0, commit=True))
            assert client.committed("g")["raw", 0].offset == 1
