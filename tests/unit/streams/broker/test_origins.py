"""The broker names the edge node that sent a record, and notices keys that several nodes write."""

from types import SimpleNamespace

import pytest

from headworks.model.cluster.origin import NODE_HEADER
from headworks.streams.broker.origins import CHANGE_GAP_MS_MAX, SHARED_MS_MIN, Origins
from headworks.streams.broker.problem_reports import SharedKey
from headworks.streams.log.joined_writes import ValidatedBatches
from headworks.streams.log.record_batch import Record, compressed, fault, pack, read_header, seal, unpack

NORTH, SOUTH = ((NODE_HEADER, name) for name in (b"north", b"south"))


class Server:
    def __init__(self):
        self.now_ms = 0
        self.origins = Origins(lambda: self.now_ms)

    def store(self, node, *batches, topic="readings"):
        connection = SimpleNamespace(edge=node and object(), host=node)
        sent = ValidatedBatches(memoryview(bytearray().join(batches)), list(map(read_header, batches)))
        return self.origins.stamped(connection, topic, sent)

    def write(self, *nodes, key=b"tank", topic="readings"):
        for node in nodes:
            self.store(node, batch_of(Record(key, b"1")), topic=topic)
        return self.origins.shared_keys()


def batch_of(*records, codec="none"):
    return seal(compressed(pack(records), codec), 0, (7, 1, 20))


@pytest.mark.parametrize("codec", ["none", "gzip", "zstd"])
@pytest.mark.parametrize("claimed", [(), (SOUTH,), (NORTH, SOUTH), (SOUTH, NORTH), (NORTH, NORTH)])
def test_a_record_has_the_name_of_its_sender_whatever_it_claims(claimed, codec):
    own = ("unit", b"m")
    records = [Record(b"a", b"1" * 999, (own, *claimed), 5000), Record(None, None, (NORTH,), 4000)]
    stored = Server().store("north", batch_of(*records, codec=codec))
    (header,) = stored.headers
    expected = [(b"a", b"1" * 999, (own, NORTH), 5000, 0), (None, None, (NORTH,), 4000, 1)]
    assert [record[:5] for record in unpack(stored.data)] == expected
    assert (header.producer_id, header.producer_epoch, header.base_sequence) == (7, 1, 20)
    assert not fault(header, stored.data)


def test_correct_batches_and_those_of_other_clients_are_stored_unchanged():
    first, second = batch_of(Record(b"a", b"1", (NORTH,))), batch_of(Record(b"b", b"2", (NORTH,)))
    for sender in ("north", None):
        assert Server().store(sender, first, second).data == first + second


def test_a_key_is_shared_once_its_writer_has_changed_twice():
    server = Server()
    assert not server.write("north", "north", "south", "south")
    assert server.write("north") == [SharedKey("readings", "tank", ["north", "south"])]
    server.now_ms += SHARED_MS_MIN
    assert not server.write("north")


def test_moved_devices_other_topics_and_dead_letters_share_no_key():
    server = Server()
    for node in ("north", "south", "north"):
        server.now_ms += CHANGE_GAP_MS_MAX + 1
        assert not server.write(node)
    assert not server.write("north", "south", "north", topic="readings.dlq")
    assert not server.write("north", "south", "north", key=None)
    assert not any(server.write(node, key=b"pump", topic=node) for node in ("north", "south", "north"))
