"""Stages transfer each record once, compress uplinks, and batch their writes with `every`."""

import threading
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from headworks.errors import Unavailable
from headworks.model.stage.specs import StageSpec
from headworks.stage.assemble import deliveries_of
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import KafkaClient, Move
from headworks.streams.kafka import fetcher
from headworks.streams.log.record_batch import CODECS, Record
from support.broker_server import Running
from support.kafka_line import kafka_line
from support.routes import source_at
from support.stages import catch_up, consume

TIME_MS = 1_700_000_000_000


@pytest.fixture
def client(broker: Running, monkeypatch: pytest.MonkeyPatch) -> Iterator[KafkaClient]:
    monkeypatch.setenv("HEADWORKS_BOOTSTRAP", broker.address)
    monkeypatch.setenv("HEADWORKS_APP", "main")
    monkeypatch.setenv("HEADWORKS_UNIT", f"s{uuid.uuid4().hex[:8]}")
    with connect(broker.address) as connected:
        yield connected


@pytest.fixture
def topic(client: KafkaClient) -> str:
    name = f"t{uuid.uuid4().hex[:8]}"
    client.create_topic(name, 1, {"retention.ms": "-1"})
    return name


def readings(count: int) -> list[Record]:
    return [Record(b"k", b'{"n":%d,"note":"%s"}' % (n, b"level " * 30), (), TIME_MS + n) for n in range(count)]


def fill(client: KafkaClient, topic: str, count: int) -> int:
    """Write batches of 100 records; return the size of their values."""
    records, producer = readings(count), client.producer()
    for start in range(0, count, 100):
        producer.append(topic, records[start : start + 100])
    return sum(len(record.value or b"") for record in records)


@pytest.mark.parametrize("prefix", ["kafka://{}/", "shared:"])
def test_a_backlog_crosses_the_link_once(
    broker: Running, client: KafkaClient, topic: str, prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    size_bytes, offsets = fill(client, topic, 12_000), list[int]()
    with kafka_line(broker.address) as line:
        monkeypatch.setenv("HEADWORKS_SHARED_BOOTSTRAP", line.address)
        source = source_at(prefix.format(line.address) + topic, group=topic)
        written = position = source.resume({})
        while len(offsets) < 12_000:
            assert source.backlog(written)[:2] == (12_000 - written[0].offset, (TIME_MS + written[0].offset) / 1000)
            for batch in source.read(position, 1.0):
                offsets += [record.offset for record in batch.records]
                written, position = position, {0: batch.following}  # the target lags by one batch
        source.close()
    assert offsets == list(range(12_000)) and line.bytes < 1.25 * size_bytes


def test_a_response_may_take_longer_than_the_timeout(
    broker: Running, client: KafkaClient, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fetcher, "RESPONSE_TIMEOUT_S", 0.3)
    client.producer().append(topic, [Record(b"k", bytes(900_000))])
    with kafka_line(broker.address) as line, connect(f"kafka://{line.address}") as remote:
        line.bytes_per_s = 600_000
        assert [len(batch.records) for batch in remote.fetch({(topic, 0): 0})] == [1]
        assert line.bytes < 1_000_000


def test_buffered_records_are_not_reported_as_lost(client: KafkaClient, topic: str) -> None:
    fill(client, topic, 2000)
    source = source_at(topic, group=topic)
    written = source.resume({})
    source.read(written, 1.0)
    client.delete_records([(topic, 0)])
    source.backlog(written)
    assert source.lost == 0
    source.close()  # as after an error of the target, which drops the buffer
    source.resume(written)
    assert source.lost == 2000
    source.close()


def test_a_position_is_not_used_in_a_recreated_topic(client: KafkaClient, topic: str) -> None:
    fill(client, topic, 2000)
    source = source_at(topic, group=topic)
    (batch,) = source.read(source.resume({}), 1.0)
    client.delete_topic(topic)
    client.create_topic(topic, 1, {})
    fill(client, topic, 2000)
    source.open()
    with pytest.raises(Unavailable, match="recreated"):
        source.read({0: batch.following}, 0.0)
    source.close()


@pytest.mark.parametrize("prefix", ["kafka://{}/", "shared:"])
@pytest.mark.parametrize("option", ["", "?compression=zstd", "?compression=none"])
def test_uplinks_compress(
    broker: Running, client: KafkaClient, topic: str, prefix: str, option: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    codec = option.partition("=")[2] or "gzip"
    size_bytes = fill(client, topic, 2000)
    with kafka_line(broker.address) as line:
        monkeypatch.setenv("HEADWORKS_SHARED_BOOTSTRAP", line.address)
        spec = StageSpec(topic, (f"{prefix.format(line.address)}{topic}.up{option}",))
        catch_up(*deliveries_of(spec, 1, threading.Event()))._close()
    assert [record[:2] for _, record in consume(broker.address, f"{topic}.up")] == [r[:2] for r in readings(2000)]
    largest = max(client.stored((f"{topic}.up", 0), 0)[0], key=lambda batch: batch.header.records)
    assert CODECS.get(largest.header.attributes & 7, "none") == codec
    assert (line.bytes < size_bytes / 5) == (codec != "none")


@pytest.mark.parametrize("codec", CODECS.values())
def test_librdkafka_reads_our_compression(broker: Running, client: KafkaClient, topic: str, codec: str) -> None:
    client.compression = codec
    client.transactions(topic).commit_records(topic, readings(1000), Move(topic, {(topic, 0): 0}, {}))
    assert CODECS[client.stored((topic, 0), 0)[0][0].header.attributes & 7] == codec
    assert [record[:4] for _, record in consume(f"kafka://{broker.address}", topic)] == [r[:4] for r in readings(1000)]


class ScriptedPauses(threading.Event):
    """Replaces each pause of a delivery with a call, which returns whether the delivery should stop."""

    def __init__(self, on_pause: Callable[[], bool]) -> None:
        super().__init__()
        self._on_pause = on_pause

    def wait(self, timeout: float | None = None) -> bool:
        if self._on_pause():
            self.set()
        return True


@pytest.mark.parametrize("target", ["{topic}.out?every=1h", "sqlite:{path}/out.db?table=t&every=1h"])
def test_the_every_option_drains_the_backlog_and_then_pauses(
    client: KafkaClient, topic: str, target: str, tmp_path: Path
) -> None:
    fill(client, topic, 7300)
    (delivery,) = deliveries_of(StageSpec(topic, (target.format(topic=topic, path=tmp_path),)), 1, threading.Event())
    delivered = list[int]()

    def on_pause() -> bool:
        delivered.append(delivery.progress.delivered)
        for _ in range(5):
            fill(client, topic, 1)
            delivery._measure_backlog(at_once=True)
        return len(delivered) == 3

    delivery.run(ScriptedPauses(on_pause))
    assert delivered == [7300, 7305, 7310] and not delivery.progress.problem
