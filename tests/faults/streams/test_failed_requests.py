"""When individual requests to a Kafka cluster fail, the client waits or reports the error, and never guesses."""

import gc
import os
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from headworks.errors import Error, Unavailable
from headworks.stage.kafka.chain_state import ChainState
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, START
from headworks.streams.kafka import client as cluster_client
from headworks.streams.kafka.handles import returns
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol.configs import DescribeConfigs
from headworks.streams.protocol.fetch import Fetch
from headworks.streams.protocol.groups import DescribeGroups, FindCoordinator, ListGroups, OffsetCommit, OffsetFetch
from headworks.streams.protocol.records import DeleteRecords, ListOffsets
from headworks.streams.protocol.topics import Metadata
from support.broker_server import running
from support.kafka_line import kafka_line
from support.ports import free_port, own_folder
from support.waiting import TIMEOUT_S, wait_for

HANG_UP, NOT_LEADER, LOADING, NO_COORDINATOR, NOT_COORDINATOR, NEW_LEADER, UNSTABLE = 0, 6, 14, 15, 16, 78, 88
OF_LEADERS, OF_COORDINATORS = (HANG_UP, NOT_LEADER, NEW_LEADER), (HANG_UP, LOADING, NO_COORDINATOR, NOT_COORDINATOR)
RAW, SPARE, NOW_MS = ("raw", 0), ("spare", 0), int(time.time()) * 1000


def moved(client) -> bool:
    offset = client.committed("moved")[RAW].offset + 1
    client.commit_offsets("moved", {RAW: offset})
    return client.committed("moved")[RAW].offset == offset


def left_after_removal(client) -> int:
    client.producer().append("spare", [Record(b"", b"")])
    client.delete_records([SPARE])
    return client.offsets([SPARE], END)[SPARE] - client.offsets([SPARE], START)[SPARE]


CALLS = {  # each with its right result
    "start": (lambda client: client.offsets([RAW], START), {RAW: 0}),
    "end": (lambda client: client.offsets([RAW], END), {RAW: 3}),
    "time": (lambda client: client.offsets([RAW], NOW_MS + 1), {RAW: 1}),
    "records": (lambda client: next(client.fetch({RAW: 1})).records[0].offset, 1),
    "topics": (lambda client: len(client.topics()["raw"].partitions), 1),
    "settings": (lambda client: client.topic_configs("raw"), {"retention.ms": "-1"}),
    "position": (lambda client: client.committed("reader", [RAW]), {RAW: (2, "note")}),
    "positions": (lambda client: client.committed("reader"), {RAW: (2, "note")}),
    "lag": (lambda client: client.offsets_of_groups(["reader"]), {"reader": {RAW: 2}}),
    "groups": (lambda client: "reader" in client.list_groups(), True),
    "members": (lambda client: client.count_members("busy"), 1),
    "all members": (lambda client: client.count_all_members(["busy"]), {"busy": 1}),
    "move": (moved, True),
    "remove": (left_after_removal, 0),
}
FAILURES = [
    (("start", "end", "time"), ListOffsets, OF_LEADERS),
    (("records",), Fetch, (HANG_UP,)),
    (("topics",), Metadata, (HANG_UP,)),
    (("settings",), DescribeConfigs, (HANG_UP,)),
    (("position", "positions", "lag"), OffsetFetch, (HANG_UP, LOADING)),  # the others: see `_reach_coordinators`
    (("position",), OffsetFetch, (UNSTABLE,)),
    (("position",), FindCoordinator, (HANG_UP, NO_COORDINATOR)),
    (("position", "members", "all members"), DescribeGroups, OF_COORDINATORS),
    (("groups",), ListGroups, (HANG_UP, LOADING)),
    (("move",), OffsetCommit, OF_COORDINATORS),
    (("remove",), DeleteRecords, (HANG_UP, NOT_LEADER)),
]
CASES = [(name, kind, error) for names, kind, errors in FAILURES for name in names for error in errors]


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    with running(own_folder()) as broker, connect(broker.address) as client:
        for topic in ("raw", "spare"):
            client.create_topic(topic, 1, {"retention.ms": "-1"})
        client.producer().append("raw", [Record(b"", b"", (), NOW_MS + number) for number in range(3)])
        for group in ("reader", "moved"):
            client.commit_offsets(group, {RAW: 2}, "note")
        with client.consumer("busy", ["raw"]) as member:
            list(member.read())
            yield broker.address


@pytest.mark.parametrize(("name", "kind", "error"), CASES)
def test_the_result_is_right_after_a_failed_request(name, kind, error, address) -> None:
    call, right = CALLS[name]
    with kafka_line(address) as line, connect(f"kafka://{line.address}") as client:
        client.topics(["raw"])
        line.fail(kind, error)
        assert client.persist(lambda: call(client)) == right
        assert line.failing is None


@pytest.mark.parametrize("name", ["position", "lag", "members", "all members", "move"])
def test_a_coordinator_is_found_after_the_caller_has_given_up(name, address, monkeypatch) -> None:
    """If librdkafka had given up, too, it would now use freed memory."""
    call, right = CALLS[name]
    with kafka_line(address) as line, connect(f"kafka://{line.address}", 0.0) as client:
        line.is_cut = True
        with monkeypatch.context() as patch, pytest.raises(Unavailable):
            patch.setattr(cluster_client, "REQUEST_TIMEOUT_S", 0.1)
            call(client)
        line.restore()
        client.patience_s = 60.0
        assert call(client) == right


def test_the_cluster_stays_reachable_after_the_only_bootstrap_server_dies(address) -> None:
    with kafka_line(address) as other, ExitStack() as stack:
        given = stack.enter_context(kafka_line(other.address, is_named=False))
        with connect(f"kafka://{given.address}") as client:
            client.topics(["raw"])
            stack.close()
            other.fail(DescribeGroups, NOT_COORDINATOR)
            assert client.committed("reader") == {RAW: (2, "note")}


def test_an_abandoned_request_is_not_sent_later(address, monkeypatch) -> None:
    with kafka_line(address) as line, connect(f"kafka://{line.address}", 0.0) as client:
        line.is_cut = True
        with monkeypatch.context() as patch, pytest.raises(Unavailable):
            patch.setattr(cluster_client, "REQUEST_TIMEOUT_S", 0.1)
            patch.setattr(client, "_reach_coordinators", lambda _: None)  # as if the link failed right after it
            client.commit_offsets("late", {RAW: 1})
        line.restore()
        client.patience_s = 60.0
        assert client.committed("late") == {}


def lose_coordinator(line) -> None:
    """Report a dead coordinator, then fail the next lookup. librdkafka 2.16 can then never destroy the handle."""
    responses = iter(
        [FindCoordinator.Response(node=99, host="127.0.0.1", port=free_port()), FindCoordinator.Response(error=-1)]
    )
    line.edits[FindCoordinator] = lambda response: next(responses, response)


def test_the_client_recovers_from_a_lost_coordinator(address) -> None:
    with kafka_line(address) as line, connect(f"kafka://{line.address}", 0.0) as client:
        client.topics(["raw"])  # later metadata would remove the dead broker
        lose_coordinator(line)
        with suppress(Error):
            assert returns(lambda: client.committed("reader"), TIMEOUT_S)
        assert returns(client.close, TIMEOUT_S)
        line.edits.clear()
        client.patience_s = 60.0
        assert client.committed("reader") == {RAW: (2, "note")}


def test_a_producer_can_be_dropped_after_a_lost_coordinator(address) -> None:
    with kafka_line(address) as line, connect(f"kafka://{line.address}") as client:
        writers = [client.transactions("lost")]
        writers[0].commit("first", {RAW: 1})
        member = writers[0]._non_member_metadata("second")  # its own lookup must not get the faulty responses
        lose_coordinator(line)
        with suppress(Error):
            writers[0].commit("second", {RAW: 1}, member)
        assert returns(lambda: (writers.clear(), gc.collect()), TIMEOUT_S)


def test_closed_clients_leave_no_threads(address) -> None:
    def thread_ids() -> set[int]:
        return {int(path.parent.name) for path in Path("/proc/self/task").glob("*/comm") if "rdk:" in path.read_text()}

    before = set(map(int, os.listdir("/proc/self/task")))
    with connect(f"kafka://{address}") as client:
        client.producer().append("spare", [Record(b"", b"")])
        assert next(client.fetch({RAW: 0})).records
        wait_for(lambda: thread_ids() - before)
    wait_for(lambda: thread_ids() <= before, "librdkafka's threads to exit")


def test_a_stage_that_waits_for_its_broker_does_not_block_another(address) -> None:
    wiring, is_waiting, may_respond = {"main.a.to.b": "raw"}, threading.Event(), threading.Event()

    def delay(response):
        is_waiting.set()
        may_respond.wait()
        return response

    with kafka_line(address) as line, connect(line.address, 10 * TIMEOUT_S) as slow, connect(address) as healthy:
        line.edits[OffsetFetch] = delay
        blocked = threading.Thread(target=lambda: slow.persist(lambda: ChainState(slow, wiring).moving))
        blocked.start()
        try:
            assert is_waiting.wait(TIMEOUT_S)
            assert returns(lambda: ChainState(healthy, wiring).moving, TIMEOUT_S)
        finally:
            may_respond.set()
            blocked.join()


def test_our_own_client_connects_again_after_a_failure(address) -> None:
    with kafka_line(address) as line, connect(line.address) as client:
        line.fail(ListOffsets)
        with pytest.raises(Unavailable, match="the broker closed the connection"):
            client.offsets([RAW], END)
        assert client.offsets([RAW], END) == {RAW: 3}
