"""Streams in a real Redis, checked with `redis-cli`. The common contract is in `tests/contracts/connectors`."""

import json
import threading
import uuid
from contextlib import ExitStack, closing
from urllib.parse import quote

import pytest

from headworks.connectors.redis.runtime import stream_reader, stream_writer
from headworks.errors import Conflict, Denied, Refused, Unavailable
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.records.event_order import queued_ms
from headworks.streams.log.record_batch import Record
from support.certificates import self_signed
from support.ports import free_port
from support.redis import PASSWORD, redis_server
from support.routes import source_at, target_at


class Stream:
    """A stream, with a reader that keeps its position as a target would."""

    def __init__(self, server, cleanup):
        self.server, self._cleanup = server, cleanup
        self.name = f"plant:{uuid.uuid4().hex[:8]}"
        self.address = f"{server.url}?stream={self.name}"
        self.incidents, self.positions = [], {}

    def add(self, numbers, entry_id="*"):
        self.server.run_all(f"xadd {self.name} {entry_id} n {number}" for number in numbers)

    def ids(self):
        return [entry[0] for entry in json.loads(self.server.run("--json", "xrange", self.name, "-", "+"))]

    def source(self, address="", **fields):
        source = source_at(address or self.address, report=self.incidents.append, **fields)
        return self._cleanup.enter_context(closing(source))

    def target(self, options=""):
        target = self._cleanup.enter_context(closing(target_at(self.address + options, report=self.incidents.append)))
        target.open("t", [0])
        return target

    def records(self, source=None):
        """Read as a new process, unless a source is given."""
        source = source or self.source()
        source.open()
        self.positions, records = source.resume(self.positions), []
        while batches := source.read(self.positions, 0.0):
            assert batches[0].following.offset >= self.positions[0].offset
            assert batches[0].partition == 0
            assert [at.offset for at in batches[0].positions] == [record.offset + 1 for record in batches[0].records]
            records += batches[0].records
            self.positions = {0: batches[0].following}
        self.lost = source.lost
        assert source.behind(self.positions) == {0: False}
        return records

    def read(self, source=None):
        return [json.loads(record.value)["n"] for record in self.records(source)]


@pytest.fixture(scope="module")
def server():
    with redis_server() as server:
        yield server


@pytest.fixture
def stream(server):
    with ExitStack() as cleanup:
        yield Stream(server, cleanup)


@pytest.fixture
def snapshotted():
    """A stream in a server that keeps only what `SAVE` has written."""
    with redis_server("--appendonly", "no") as server, ExitStack() as cleanup:
        yield Stream(server, cleanup)


def restart(stream):
    stream.server.kill()
    stream.server.start("--appendonly", "no")


def write(target, number):
    target.write([Record(None, b'{"n":%d}' % number)], {0: Position(number)})


def test_the_fields_of_other_producers_become_json(stream):
    stream.server.run_all([f'xadd {stream.name} 1767225600000-0 a 1.50 b run c 007 d true e "" f " 1" g "\\xff" h [1]'])
    (record,) = stream.records()
    assert record.value == b'{"a":1.50,"b":"run","c":"007","d":true,"e":"","f":" 1","g":"/w==","h":[1]}'
    assert record == (None, record.value, (("hw-types", b'{"g":"bytes"}'),), 1767225600000, 0)


@pytest.mark.parametrize(
    ("fields", "value"),
    [
        ("n 10 hw-value 3", {"n": 10, "hw-value": 3}),
        ('n 10 hw-tombstone ""', {"n": 10, "hw-tombstone": ""}),
        ("hw-tombstone yes", {"hw-tombstone": "yes"}),
        ("hw-value 1 hw-value 2", {"hw-value": 1, "hw-value#2": 2}),
        ("n 1 n#2 2 n 3", {"n": 1, "n#2": 2, "n#3": 3}),
        ("hw-key a hw-key b hw-time 1 hw-time 2", {"hw-key": "b", "hw-time": 2}),
        ("hw-null-header:a 1", {"hw-null-header:a": 1}),
    ],
)
def test_no_field_is_dropped(stream, fields, value):
    stream.server.run_all([f"xadd {stream.name} * {fields}"])
    assert [json.loads(record.value) for record in stream.records()] == [value]


def test_every_record_survives_a_stream(stream):
    wide = json.dumps({f"f{number}": number for number in range(5000)}, separators=(",", ":")).encode()
    values = [b'{"n":1.50,"s":"run","t":"42","q":"\\"a\\"","z":null,"o":{"a":[1]}}', b"{}", b"[1]", b"\xff", b"", None]
    values += [b'{"hw-key":1}', b'{"a":"\xff"}', b'{"a":"\\ud800"}', wide]
    headers = (("a", b"\x00"), ("a", b""), ("b:c", None))
    records = [Record(b"\xfe" if n else None, value, headers, 1000 + n, n) for n, value in enumerate(values)]
    stream.target().write(records, {0: Position(1)})
    assert stream.records() == records
    first = stream.server.run("xrange", stream.name, "-", "+", "count", "1").splitlines()
    assert first[1:7] == ["n", "1.50", "s", "run", "t", '"42"']


def test_a_record_with_too_many_headers_is_refused_before_any_write(stream):
    with pytest.raises(Refused):
        stream.target().write([Record(None, b"{}"), Record(None, b"{}", (("a", b""),) * 4000)], {0: Position(2)})
    assert stream.ids() == []


def test_removing_entries_that_were_read_is_no_loss(stream):
    stream.add(range(5))
    stream.server.run("xtrim", stream.name, "maxlen", "4")
    assert stream.read() == [1, 2, 3, 4]
    stream.server.run("xdel", stream.name, stream.ids()[-1])
    stream.add([5])
    assert stream.read() == [5]
    stream.server.run("xtrim", stream.name, "maxlen", "0")
    assert stream.read() == []
    stream.add([6])
    assert stream.read() == [6] and not stream.incidents


@pytest.mark.parametrize("kept", [0, 3, 40])
def test_trimmed_entries_are_counted_once(stream, kept):
    stream.add([0])
    stream.read()
    stream.add(range(1, 51))
    stream.server.run("xtrim", stream.name, "maxlen", str(kept))
    source = stream.source()
    source.read(stream.positions, 0.0)  # its write fails
    assert source.lost == 50 - kept
    assert stream.read(source) == list(range(51 - kept, 51)) and stream.lost == 50 - kept
    assert stream.read() == [] and not stream.incidents  # the delivery reports the count


def test_losses_of_single_entries_add_up(stream):
    source = stream.source()
    stream.read(source)
    for lost in (1, 2):
        stream.add([0, 1])
        stream.server.run("xtrim", stream.name, "maxlen", "1")
        assert stream.read(source) == [1] and stream.lost == lost


def test_deleted_entries_are_counted(stream):
    stream.add([0])
    stream.read()
    stream.add(range(1, 51))
    stream.server.run("xdel", stream.name, stream.ids()[2], stream.ids()[50])
    assert stream.read() == [1, *range(3, 50)] and stream.lost == 2


@pytest.mark.parametrize("entry_id", ["*", "0-*"])
@pytest.mark.parametrize("count", [0, 2, 5, 30])
def test_a_recreated_stream_is_reported_and_read_from_its_start(stream, entry_id, count):
    stream.add(range(100, 105), entry_id)
    stream.read()
    stream.server.run("del", stream.name)
    stream.add(range(count), entry_id)
    assert stream.read() == list(range(count))
    stream.add([99], entry_id)
    assert stream.read() == [99]
    assert len(stream.incidents) == 1 and "deleted, evicted or rolled back" in stream.incidents[0]


@pytest.mark.parametrize("count", [0, 2, 30])
def test_a_server_that_lost_its_latest_entries_is_reported_without_duplicates(snapshotted, count):
    stream = snapshotted
    stream.add([100, 101])
    stream.server.run("save")
    stream.add([102, 103])
    stream.read()
    restart(stream)
    stream.add(range(count))
    assert stream.read() == list(range(count)) and stream.lost == 0
    assert len(stream.incidents) == 1 and "rolled back" in stream.incidents[0]


def test_a_restart_that_may_have_lost_unread_entries_is_reported(snapshotted):
    stream = snapshotted
    stream.add([1])
    stream.server.run("save")
    stream.read()
    stream.add([2])
    restart(stream)
    assert stream.read() == stream.read() == []
    assert len(stream.incidents) == 1 and "without an append-only file" in stream.incidents[0]


def test_an_id_in_unix_seconds_is_a_time(stream):
    stream.add([1], "1799400000-0")
    assert [(record.timestamp_ms, queued_ms(record)) for record in stream.records()] == [(1_799_400_000_000, 0)]


def test_waiting_entries_are_delayed_input_and_marked_unless_they_have_a_time(stream, monkeypatch):
    monkeypatch.setattr(stream_reader, "DELAYED_S", 0.0)
    monkeypatch.setattr(stream_reader, "MARKED_OUTAGE_S_MIN", 3600.0)
    stream.add(range(50), "0-*")
    source = stream.source()
    (batch,) = source.read(source.resume({}), 0.0)
    stream.positions = {0: batch.following}
    backlog = source.backlog(stream.positions)
    assert backlog.is_input_delayed and backlog.records == 50 - len(batch.records)
    assert all(map(queued_ms, [*batch.records, *stream.records(source)]))
    stream.add([50], "0-*")
    assert not source.backlog(stream.positions).is_input_delayed
    assert list(map(queued_ms, stream.records(source))) == [0]


def test_a_stream_is_replayed_from_an_id(stream):
    stream.add(range(1200))
    source, ids = stream.source(), stream.ids()
    for text, first in ((ids[7], 7), (ids[0], 0), ("0-0", 0), ("9999999999999-0", 1200)):
        stream.positions = {0: source.position_at(text)}
        assert stream.positions[0].offset == first and stream.read() == list(range(first, 1200))
    assert not stream.incidents
    assert [record.value for record in source.newest(2)] == [b'{"n":1198}', b'{"n":1199}']
    for text in ("yesterday", f"{2**64}-0"):
        with pytest.raises(Refused):
            source.position_at(text)


def test_a_stage_can_start_at_the_newest_entry_and_waits_for_the_next(stream):
    stream.add([1, 2])
    source = stream.source(spec=StageSpec(stream.address, (), start="newest"))
    assert stream.read(source) == []
    producer = threading.Thread(target=stream.add, args=([3],))
    producer.start()
    (batch,) = source.read(stream.positions, 60.0)
    producer.join()
    assert [record.value for record in batch.records] == [b'{"n":3}']


def test_a_target_trims_its_stream(stream):
    stream.target("&maxlen=100").write([Record(None, b"{}")] * 1000, {0: Position(1000)})
    assert 100 <= len(stream.ids()) <= 200


def test_a_target_writes_again_what_the_server_has_lost(snapshotted):
    stream = snapshotted
    target = stream.target()
    write(target, 1)
    stream.server.run("save")
    write(target, 2)
    restart(stream)
    target.close()
    with pytest.raises(Conflict):
        write(target, 3)
    assert target.open("t", [0]) == {0: Position(1)}
    assert stream.read() == [1]


def test_an_idle_target_notices_an_evicted_stream_and_a_flush(snapshotted, monkeypatch):
    monkeypatch.setattr(stream_writer, "CHECK_S", 0.0)
    stream = snapshotted
    target = stream.target()
    write(target, 1)
    stream.server.run("del", stream.name)
    target.tick()
    write(target, 2)
    assert len(stream.incidents) == 1 and "deleted or evicted" in stream.incidents[0]
    stream.server.run("flushall")
    with pytest.raises(Conflict):
        target.tick()


def test_a_full_server_is_an_outage_that_writes_nothing(snapshotted):
    stream = snapshotted
    target = stream.target()
    stream.server.run("config", "set", "maxmemory", "1")
    with pytest.raises(Unavailable, match="out of memory"):
        write(target, 1)
    stream.server.run("config", "set", "maxmemory", "0")
    assert target.open("t", [0]) == {} and stream.ids() == []


def test_a_key_of_another_type_is_left_alone(stream):
    stream.server.run("set", stream.name, "text")
    for use in (stream.target, stream.read):
        with pytest.raises(Conflict, match="another type"):
            use()
    assert stream.server.run("get", stream.name) == "text"


def test_a_reader_needs_only_a_read_only_account(stream):
    password = "p@ss/w?rd&1"
    stream.server.run("acl", "setuser", "reader", "on", f">{password}", "~plant:*", "+@read")
    stream.add([1])
    login = stream.address.replace(f":{PASSWORD}", f"reader:{quote(password, safe='')}")
    assert stream.read(stream.source(login)) == [1]
    with pytest.raises(Denied, match="cannot log in") as raised:
        stream.source(stream.address.replace(PASSWORD, "wrong-word")).open()
    assert "wrong-word" not in str(raised.value)


def test_tls_verifies_both_sides(tmp_path):
    (pem := tmp_path / "both.pem").write_text(self_signed("localhost", -1, 1))
    port = free_port()
    files = [word for name in ("cert", "key", "ca-cert") for word in (f"--tls-{name}-file", str(pem))]
    with redis_server("--tls-port", str(port), *files) as server, ExitStack() as cleanup:
        stream = Stream(server, cleanup)
        untrusted = f"rediss://:{PASSWORD}@localhost:{port}?stream={stream.name}"
        stream.address = f"{untrusted}&ca={pem}&certificate={pem}"
        write(stream.target(), 1)
        assert stream.read() == [1]
        for address in (untrusted, stream.address.replace("localhost", "127.0.0.1")):
            with pytest.raises(Unavailable, match="cannot verify the certificate"):
                stream.source(address).open()
        with pytest.raises(Unavailable):
            stream.source(f"{untrusted}&ca={pem}").open()
