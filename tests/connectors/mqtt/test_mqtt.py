"""The MQTT source against a real Mosquitto, with crashes of the stage and of both brokers."""

import signal
import socket
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from paho.mqtt import subscribe
from paho.mqtt.client import MQTTv5

from headworks.connectors.mqtt.runtime import stalls
from headworks.connectors.mqtt.runtime.connection import PAYLOAD_BYTES_MAX, MqttConnection
from headworks.errors import Unavailable
from headworks.model.stage.home import StageHome
from headworks.model.stage.positions import Position
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import StageSpec
from headworks.records.event_order import queued_ms
from headworks.stage import live_source
from headworks.stage.delivery import Delivery
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record, header_text
from support.broker_server import Running, running
from support.kafka_cluster import make_certificates
from support.mosquitto import Mosquitto, mosquitto
from support.ports import free_port, own_folder
from support.routes import source_at
from support.stages import consume, running_stage, stages_by_hand, values
from support.waiting import TIMEOUT_S, wait_for

Start = Callable[..., Delivery]


@pytest.fixture(scope="module")
def broker() -> Iterator[Running]:
    with running(own_folder()) as server:
        yield server


@pytest.fixture
def hub(tmp_path: Path) -> Iterator[Mosquitto]:
    with mosquitto(tmp_path) as server:
        yield server


@pytest.fixture
def topic() -> str:
    return f"t{uuid.uuid4().hex[:8]}"


@pytest.fixture
def start(broker: Running, topic: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Start]:
    """Starts a run of one stage and subscribes. The test takes the further steps."""
    with stages_by_hand(broker.address, monkeypatch) as create:

        def subscribed(address: str, options: str = "") -> Delivery:
            delivery = create(StageSpec(address, (topic + options,)))
            delivery._open()
            delivery._step()
            return delivery

        yield subscribed


def deliver(delivery: Delivery, count: int) -> Delivery:
    wait_for(lambda: (delivery._step(), delivery.progress.delivered >= count)[1], f"{count} records")
    return delivery


def test_no_message_is_lost_in_crashes(broker: Running, hub: Mosquitto, topic: str, tmp_path: Path) -> None:
    done = threading.Event()

    def publish() -> int:
        count = 0
        while not done.wait(0.05):
            hub.publish("plant/a", range(count, count + 25), qos=1 + count % 2)
            count += 25
        return count

    def await_progress() -> None:
        before = len(values(broker.address, topic))
        wait_for(lambda: len(values(broker.address, topic)) > before, "more records")

    spec = StageSpec(f"{hub.url}/plant/#", (topic,))
    with running_stage(tmp_path, broker.address, spec) as stage, ThreadPoolExecutor() as pool:
        wait_for(lambda: "subscribed" in stage.log())
        published = pool.submit(publish)
        try:
            for _ in range(4):
                await_progress()
                stage.end(signal.SIGKILL)
                stage.start()
            await_progress()
            broker.kill()
            await_progress()
        finally:
            done.set()
        count = published.result()
        hub.stop()
        wait_for(lambda: "cannot reach mqtt://" in stage.log())
        hub.start()
        hub.publish("plant/a", [count])
        wait_for(lambda: count in values(broker.address, topic))
        assert list(dict.fromkeys(values(broker.address, topic))) == list(range(count + 1))
        assert "lost the session" not in stage.log() and stage.end() == 0


@pytest.mark.parametrize("version", ["5", "3.1.1"])
def test_only_uncommitted_messages_are_redelivered(
    broker: Running, hub: Mosquitto, topic: str, start: Start, version: str
) -> None:
    hub.publish("a", [1], retain=True)
    first = deliver(start(f"{hub.url}/a?version={version}"), 1)
    hub.publish("a", [2], qos=2)
    wait_for(lambda: first._source.read(first._positions, 0.1))
    first._close()
    second = start(f"{hub.url}/a?version={version}")
    hub.publish("a", [3])
    deliver(second, 2)._close()
    changed = start(f"{hub.url}/b/+?version={version}")
    hub.publish("a", [0])
    hub.publish("b/ü", [4])
    deliver(changed, 1)
    assert values(broker.address, topic) == [1, 2, 3, 4]
    assert consume(broker.address, topic)[-1][1].key == "b/ü".encode()


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_batch_is_stored_once_after_a_write_with_an_unknown_outcome(
    broker: Running, hub: Mosquitto, topic: str, start: Start, is_committed: bool
) -> None:
    delivery = start(f"{hub.url}/#")
    hub.publish("a", [1], qos=0)
    batches = wait_for(lambda: delivery._source.read(delivery._positions, 0.1))
    if is_committed:
        delivery._write(batches)
    delivery._close()
    delivery._open()
    hub.publish("a", [2])
    deliver(delivery, 2)
    assert values(broker.address, topic) == [1, 2]


def test_a_crash_of_the_target_broker_repeats_no_message(
    broker: Running, hub: Mosquitto, topic: str, tmp_path: Path
) -> None:
    with running_stage(tmp_path, broker.address, StageSpec(f"{hub.url}/#", (topic,))) as stage:
        wait_for(lambda: "subscribed" in stage.log())
        hub.publish("a", [0])
        wait_for(lambda: values(broker.address, topic) == [0])
        broker.end(signal.SIGKILL)
        try:
            hub.publish("a", range(1, 10))
            wait_for(lambda: "retrying" in stage.log())
        finally:
            broker.start()
        wait_for(lambda: "recovered" in stage.log())
        hub.publish("a", [10])
        wait_for(lambda: 10 in values(broker.address, topic))
        assert values(broker.address, topic) == list(range(11)) and stage.log().count("subscribed") == 1


def test_a_commit_whose_response_was_lost_is_acknowledged(
    broker: Running, hub: Mosquitto, topic: str, start: Start
) -> None:
    first = start(f"{hub.url}/#")
    hub.publish("a", [1])
    first._write(wait_for(lambda: first._source.read(first._positions, 0.1)))
    first._close(will_retry=True)
    first._open()
    first._close()
    second = start(f"{hub.url}/#")
    hub.publish("a", [2])
    deliver(second, 1)
    assert values(broker.address, topic) == [1, 2]


def test_duplicates_after_a_lost_connection_are_reported(
    broker: Running, hub: Mosquitto, topic: str, start: Start, caplog: pytest.LogCaptureFixture
) -> None:
    delivery = start(f"{hub.url}/#")
    hub.publish("a", [1])
    delivery._write(wait_for(lambda: delivery._source.read(delivery._positions, 0.1)))
    delivery._close()
    delivery._open()
    assert "stored twice" not in caplog.text
    deliver(delivery, 2)
    assert values(broker.address, topic) == [1, 1] and "stored twice" in caplog.text


def test_held_messages_are_not_acknowledged(broker: Running, hub: Mosquitto, topic: str, start: Start) -> None:
    first = start(f"{hub.url}/#", "?every=1h")
    hub.publish("a", [1], qos=0)
    deliver(first, 1)
    hub.publish("a", [2])
    wait_for(lambda: (first._source.read(first._positions, 0.0), first._source.is_holding)[1])
    first._source.acknowledge(first._target.written)
    first._close()
    deliver(start(f"{hub.url}/#"), 1)
    assert values(broker.address, topic) == [1, 2]


def test_a_restart_under_steady_flow_repeats_no_message(
    broker: Running, hub: Mosquitto, topic: str, tmp_path: Path
) -> None:
    done = threading.Event()

    def publish() -> int:
        count = 0
        while not done.wait(0.01):
            hub.publish("a", range(count, count + 5))
            count += 5
        return count

    with running_stage(tmp_path, broker.address, StageSpec(f"{hub.url}/#", (topic,))) as stage:
        wait_for(lambda: "subscribed" in stage.log())
        with ThreadPoolExecutor() as pool:
            published = pool.submit(publish)
            try:
                for run in (2, 3, 4):
                    time.sleep(1.5)
                    assert stage.end() == 0
                    stage.start()
                    wait_for(lambda run=run: stage.log().count("subscribed") == run)
            finally:
                done.set()
        wait_for(lambda: published.result() - 1 in values(broker.address, topic))
    assert values(broker.address, topic) == list(range(published.result()))


def test_held_messages_are_committed_when_the_broker_fails(
    broker: Running, hub: Mosquitto, topic: str, tmp_path: Path
) -> None:
    with running_stage(tmp_path, broker.address, StageSpec(f"{hub.url}/#", (f"{topic}?every=1h",))) as stage:
        wait_for(lambda: "subscribed" in stage.log())
        hub.publish("a", [1], qos=0)
        wait_for(lambda: values(broker.address, topic) == [1])
        hub.publish("a", [2], qos=0)
        hub.publish("$unrouted", [0])  # a round trip, so the message has been forwarded
        hub.stop()
        wait_for(lambda: values(broker.address, topic) == [1, 2])


@pytest.mark.parametrize(("version", "window"), [("3.1.1", 1), ("3.1.1", 20), ("5", 1000)])
def test_a_full_inflight_window_ends_the_pause(
    broker: Running, topic: str, tmp_path: Path, version: str, window: int
) -> None:
    count = min(100 * window, 3000)
    with mosquitto(tmp_path, f"max_inflight_messages {window}") as hub:
        spec = StageSpec(f"{hub.url}/#?version={version}", (f"{topic}?every=1h",))
        with running_stage(tmp_path, broker.address, spec) as stage:
            wait_for(lambda: "subscribed" in stage.log())
            hub.publish("a", range(count))
            wait_for(lambda: len(values(broker.address, topic)) > count - window)  # the rest may not fill it
            assert stage.end() == 0
    delivered = values(broker.address, topic)
    assert delivered == list(range(len(delivered)))


def test_a_lost_session_is_reported(hub: Mosquitto, start: Start, caplog: pytest.LogCaptureFixture) -> None:
    start(f"{hub.url}/#")._close()
    hub.stop(signal.SIGKILL)
    hub.start()
    delivery = start(f"{hub.url}/#")
    hub.publish("a", [1])
    deliver(delivery, 1)
    assert "has lost the session; messages may be missing" in caplog.text


def test_a_silent_broker_is_detected(hub: Mosquitto, start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.connectors.mqtt.runtime.connection.KEEPALIVE_S", 2)
    delivery = start(f"{hub.url}/#")
    hub.process.send_signal(signal.SIGSTOP)
    with pytest.raises(Unavailable, match="the connection was closed"):
        while True:
            delivery._source.read(delivery._positions, 0.5)


def test_a_cloned_home_gets_its_own_session(hub: Mosquitto) -> None:
    incidents = list[str]()
    source = source_at(f"{hub.url}/#", report=incidents.append)
    assert "original" not in source.resume({0: Position(5, "client=original&machine=other&filter=a")})[0].note
    assert "client_id=original" in incidents[0]


def test_a_home_that_was_restored_with_its_broker_keeps_its_session(
    hub: Mosquitto, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("headworks.connectors.mqtt.runtime.source.fetch_home", lambda: StageHome(has_own_source=True))
    incidents = list[str]()
    source = source_at(f"{hub.url}/#", report=incidents.append)
    assert "client=original" in source.resume({0: Position(5, "client=original&machine=other&filter=a")})[0].note
    assert not incidents


def test_oversized_messages_become_dead_letters(broker: Running, hub: Mosquitto, topic: str, tmp_path: Path) -> None:
    with running_stage(tmp_path, broker.address, StageSpec(f"{hub.url}/#", (topic,))) as stage:
        wait_for(lambda: "subscribed" in stage.log())
        hub.publish("a", [b"\xff\0", bytes(2_000_000), bytes(PAYLOAD_BYTES_MAX + 1), b""])
        wait_for(lambda: [record.value for _, record in consume(broker.address, topic)] == [b"\xff\0", b""])
    letters = {len(record.value): record for _, record in consume(broker.address, f"{topic}.dlq")}
    assert letters.keys() == {2_000_000, PAYLOAD_BYTES_MAX}
    assert "truncated" in header_text(letters[PAYLOAD_BYTES_MAX], "hw-dead-reason")


def test_a_queue_in_the_broker_counts_as_saturation(
    hub: Mosquitto, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    delivery = start(f"{hub.url}/#?version=3.1.1")  # with 20 messages in flight
    monkeypatch.setattr("headworks.connectors.mqtt.runtime.overload.PERIOD_S", 1.0)

    def is_saturated() -> bool:
        hub.publish("a", range(100))
        delivery._step()
        return "the MQTT session was saturated" in delivery.missed.warning

    wait_for(is_saturated)
    monkeypatch.setattr("headworks.stage.live_source.MARKED_OUTAGE_S_MIN", 0.5)  # less than the saturated period
    hub.publish("a", range(100))
    records = wait_for(lambda: delivery._source.receive(0.1))
    assert delivery._source.unread and all(map(queued_ms, records))


@pytest.mark.parametrize(
    ("options", "warns"), [pytest.param("", False, marks=pytest.mark.slow), ("&broker_queue=100", True)]
)
def test_a_burst_is_counted_and_warns_at_a_declared_limit(hub: Mosquitto, start: Start, options, warns) -> None:
    delivery = start(f"{hub.url}/#?version=3.1.1{options}")

    def is_counted() -> bool:
        hub.publish("a", range(1000))
        deliver(delivery, delivery.progress.delivered + 1000)
        return "bursts" in delivery.missed.totals

    wait_for(is_counted)
    assert ("may have overflowed" in delivery.missed.warning) == warns


def test_messages_that_mosquitto_drops_are_counted(tmp_path: Path, start: Start) -> None:
    with mosquitto(tmp_path, "max_queued_messages 100") as hub:
        delivery, sent = start(f"{hub.url}/#", "?every=0s"), 3000
        hub.publish("a", range(sent))

        def is_accounted_for() -> bool:
            nonlocal sent
            hub.publish("a", [sent := sent + 1])  # only a later message reveals a gap
            delivery._step()
            return delivery.progress.delivered + delivery.missed.totals["dropped_by_broker"] == sent

        wait_for(is_accounted_for)


def test_mqtt_connects_with_mutual_tls(tmp_path: Path, start: Start, monkeypatch: pytest.MonkeyPatch) -> None:
    make_certificates(tmp_path)
    monkeypatch.chdir(tmp_path)
    port, client = free_port(), "certificate=client.crt&key=client.key"
    tls = "cafile ca.pem\ncertfile node.crt\nkeyfile node.key\nrequire_certificate true\n"
    with mosquitto(tmp_path, f"listener {port} 127.0.0.1\n{tls}listener {port} 127.0.0.2\n{tls}") as hub:
        delivery = start(f"mqtts://127.0.0.1:{port}/#?ca=ca.pem&{client}")
        hub.publish("a", range(50))
        deliver(delivery, 50)
        for address, message in {
            f"mqtts://127.0.0.1:{port}/#?{client}": "cannot verify the certificate",
            f"mqtts://127.0.0.2:{port}/#?ca=ca.pem&{client}": "mismatch",
            f"mqtts://127.0.0.1:{port}/#?ca=ca.pem": "TLS settings",
            f"mqtts://127.0.0.1:{port}/#?ca=missing.pem": "No such file.*missing.pem",
            f"mqtt://127.0.0.1:{port}/#": "TLS settings",
        }.items():
            with closing(source_at(address)) as source, pytest.raises(Unavailable, match=message):
                source.newest(1)


@pytest.mark.parametrize("version", ["5", "3.1.1"])
def test_several_filters_can_change(broker: Running, hub: Mosquitto, topic: str, start: Start, version: str) -> None:
    hub.publish("b/1", [1], retain=True)
    first = deliver(start(f"{hub.url}/a?version={version}&also=b/#,c/+"), 1)
    hub.publish("c/1", [2])
    deliver(first, 2)._close()
    second = start(f"{hub.url}/b/#?version={version}&also=d")
    for name, number in (("a", 0), ("c/1", 0), ("b/2", 3), ("d", 4)):
        hub.publish(name, [number])
    deliver(second, 2)
    assert values(broker.address, topic) == [1, 2, 3, 4]


@pytest.mark.parametrize("version", ["5", "3.1.1"])
def test_a_changed_filter_repeats_no_retained_message(
    broker: Running, hub: Mosquitto, topic: str, start: Start, version: str
) -> None:
    hub.publish("a/1", [1], retain=True)
    hub.publish("b/1", [3], retain=True)
    first = deliver(start(f"{hub.url}/a/#?version={version}"), 1)
    hub.publish("a/1", [2])
    deliver(first, 2)._close()
    second = start(f"{hub.url}/+/1?version={version}")
    hub.publish("a/1", [4])
    deliver(second, 2)
    assert values(broker.address, topic) == [1, 2, 3, 4]


def test_a_device_with_qos_0_among_others_is_named(hub: Mosquitto, start: Start) -> None:
    first = start(f"{hub.url}/#")
    hub.publish("belt/0", [1], qos=0)
    assert not deliver(first, 1).advice
    hub.publish("belt/1", [2])
    assert deliver(first, 2).advice.startswith("belt/0 is published with QoS 0")
    first._close()
    assert start(f"{hub.url}/#").advice == first.advice


def test_parts_of_the_topic_become_fields(
    broker: Running, hub: Mosquitto, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    hub.publish("garden/pond/SENSOR", [b'{"ENERGY":{"Power":"12.5"}}'], retain=True)
    fields = (("device", "$topic.1"), ("watts", "ENERGY.Power float"))
    with stages_by_hand(broker.address, monkeypatch) as create:
        delivery = create(StageSpec(f"{hub.url}/tele/+/SENSOR?also=garden/+/SENSOR", (topic,), fields=fields))
        delivery._open()
        deliver(delivery, 1)
    assert values(broker.address, topic) == [{"device": "pond", "watts": 12.5}]


@pytest.mark.parametrize("version", ["5", "3.1.1"])
def test_a_broker_limited_to_qos_0_is_read_with_a_warning(tmp_path: Path, start: Start, version: str) -> None:
    with mosquitto(tmp_path, "max_qos 0") as hub:
        for option in ("", "", "&qos=0"):
            delivery = start(f"{hub.url}/a?version={version}{option}")
            hub.publish("a", [1], qos=0)
            assert ("supports only QoS 0" in deliver(delivery, 1).warning) == (not option)
            delivery._close()


def test_the_connection_outlasts_an_outage_of_the_target(
    broker: Running, hub: Mosquitto, topic: str, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The outage lasts until the broker has given up on a silent client that connected later."""
    monkeypatch.setattr("headworks.connectors.mqtt.runtime.connection.KEEPALIVE_S", 5)
    delivery = start(f"{hub.url}/#")
    hub.publish("a", [1])
    wait_for(lambda: delivery._source.read(delivery._positions, 0.1))
    delivery._close(will_retry=True)
    with socket.create_connection(("127.0.0.1", hub.port), TIMEOUT_S) as silent:
        silent.sendall(b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x05\x00\x00")  # CONNECT with a keepalive of 5 s
        while silent.recv(100):
            pass
    delivery._open()
    hub.publish("a", [2])
    deliver(delivery, 2)
    assert values(broker.address, topic) == [1, 2]


@pytest.fixture
def publish(broker: Running, topic: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[Start]:
    """Opens a stage that publishes these keys and values."""
    with stages_by_hand(broker.address, monkeypatch) as create:

        def opened(address: str, *records: tuple[bytes | None, bytes | None]) -> Delivery:
            with connect(broker.address) as client:
                client.create_topic(topic, 1, {})
                client.producer().append(topic, [Record(key, value) for key, value in records])
            delivery = create(StageSpec(topic, (address,)))
            delivery._open()
            return delivery

        yield opened


def test_the_target_fills_topics_and_dead_letters_invalid_ones(
    broker: Running, topic: str, tmp_path: Path, publish: Start
) -> None:
    rooms = [b'"hall"', b'"a/b"', b'"#"', b'""', b"null", b'"\\u0000"', b'"%s"' % (b"x" * 300), b"7"]
    records = [(b"site/1", b'{"room":%s,"celsius":21.50}' % room) for room in rooms]
    records += [(b"$SYS", records[0][1]), (b"\xff", records[0][1]), (b"site/2", b'{"room":"hall","celsius":"off"}')]
    with mosquitto(tmp_path, "max_packet_size 200") as hub, hub.subscribed("#") as received:
        delivery = deliver(publish(f"{hub.url}/{{key}}/{{room}}?payload=celsius&retain=true", *records), 3)
        expected = [("site/1/hall", b"21.50"), ("site/1/7", b"21.50"), ("site/2/hall", b"off")]
        wait_for(lambda: received == expected)
        assert delivery.progress.dead == len(consume(broker.address, f"{topic}.dlq")) == 8
        with hub.subscribed("site/2/#") as retained:
            wait_for(lambda: retained == expected[2:])


def test_a_forbidden_topic_is_an_outage_that_repeats_no_other_message(tmp_path: Path, publish: Start) -> None:
    (tmp_path / "acl").write_text("topic a\n")
    with mosquitto(tmp_path, "acl_file acl") as hub, hub.subscribed("#") as received:
        delivery = publish(f"{hub.url}/{{key}}", (b"a", b"1"), (b"b", b"2"), (b"a", None))
        with pytest.raises(Unavailable, match=r"cannot publish to b at .*: Not authorized"):
            deliver_once(delivery)
        assert delivery._target.written[0].offset == 0
        delivery._close(will_retry=True)
        (tmp_path / "acl").write_text("topic #\n")
        hub.process.send_signal(signal.SIGHUP)
        wait_for(lambda: (hub.publish("probe", [0]), ("probe", b"0") in received)[1], "the reload")
        delivery._open()
        deliver(delivery, 3)
        wait_for(lambda: ("b", b"2") in received)
        assert [message for message in received if message[0] != "probe"] == [("a", b"1"), ("a", b""), ("b", b"2")]


@pytest.mark.parametrize("version", ["5", "3.1.1"])
def test_an_old_command_is_not_published_and_the_broker_learns_the_expiry(
    broker: Running, hub: Mosquitto, topic: str, monkeypatch: pytest.MonkeyPatch, version: str
) -> None:
    now_ms = int(time.time() * 1000)
    with connect(broker.address) as client:
        client.create_topic(topic, 1, {})
        ages_s = {b"a": 7200, b"b": 1800, b"c": 3700}
        client.producer().append(topic, [Record(key, b"ON", (), now_ms - 1000 * age) for key, age in ages_s.items()])
    with hub.subscribed("#") as received, stages_by_hand(broker.address, monkeypatch) as create:
        delivery = create(StageSpec(topic, (f"{hub.url}/{{key}}?max_age=1h&retain=true&version={version}",)))
        delivery._open()
        assert deliver(delivery, 3).counts == RecordCounts(received=3, delivered=1, expired=2)
        wait_for(lambda: received == [("b", b"ON")])
    message = subscribe.simple("b", port=hub.port, hostname="127.0.0.1", protocol=MQTTv5, clean_session=None)
    expiry_s = getattr(message.properties, "MessageExpiryInterval", None)
    assert 1000 < expiry_s <= 1800 if version == "5" else expiry_s is None


def deliver_once(delivery: Delivery) -> None:
    while not delivery._step():
        pass


@pytest.mark.parametrize(
    ("config", "options"), [("max_qos 0", ""), ("max_inflight_messages 1", ""), ("", "?version=3.1.1")]
)
def test_the_target_obeys_the_limits_of_the_broker(tmp_path: Path, publish: Start, config: str, options: str) -> None:
    payloads = [b"%d" % number for number in range(200)]
    with mosquitto(tmp_path, config) as hub, hub.subscribed("#") as received:
        delivery = deliver(publish(f"{hub.url}/a{options}", *((None, payload) for payload in payloads)), 200)
        wait_for(lambda: [payload for _, payload in received] == payloads)
        assert ("supports only QoS 0" in delivery.warning) == (config == "max_qos 0")


@pytest.fixture
def stopped_ago(hub: Mosquitto, start: Start, monkeypatch: pytest.MonkeyPatch) -> Callable[[int], None]:
    """Runs the stage for one message, with a wall clock that is slow by so many seconds."""
    monkeypatch.setattr(live_source, "BURST_S", 600.0)

    def run(age_s: int) -> None:
        time_ns = time.time_ns
        with monkeypatch.context() as patch:
            patch.setattr(time, "time_ns", lambda: time_ns() - age_s * 10**9)
            delivery = start(f"{hub.url}/plant/#")
            hub.publish("plant/a", [0])
            deliver(delivery, 1)._close()

    return run


@pytest.mark.parametrize("age_s", [600, -600])
def test_a_backlog_is_marked_although_the_topic_has_newer_records_of_others(
    broker: Running, hub: Mosquitto, topic: str, start: Start, *, stopped_ago: Callable[[int], None], age_s: int
) -> None:
    stopped_ago(age_s)
    hub.publish("plant/a", range(5))
    with connect(broker.address) as client:
        client.producer().append(topic, [Record(None, b"0", (), round(time.time() * 1000))])
    delivery = deliver(start(f"{hub.url}/plant/#"), 5)
    assert ("were queued for up to" in delivery.warning, bool(delivery.warning)) == (age_s > 0, age_s > 0)
    delivery._close()
    hub.publish("plant/a", [5])  # like the rest of a queue that was not drained
    deliver(start(f"{hub.url}/plant/#"), 1)
    outages_s = [queued_ms(record) / 1000 for _, record in consume(broker.address, topic)[2:]]
    expected_s = age_s if age_s > 0 else live_source.UNKNOWN_OUTAGE_S
    assert len(outages_s) == 6 and all(expected_s <= outage_s < expected_s + 500 for outage_s in outages_s)


def test_an_outage_begins_when_the_broker_was_last_heard(
    broker: Running, hub: Mosquitto, topic: str, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    def time_out(connection: MqttConnection, _: float) -> list[Record]:
        connection._client.heard_at -= 60
        raise Unavailable("keepalive timeout")

    monkeypatch.setattr(live_source, "BURST_S", 600.0)
    delivery = start(f"{hub.url}/plant/#")
    with monkeypatch.context() as patch, pytest.raises(Unavailable):
        patch.setattr(MqttConnection, "receive", time_out)
        delivery._step()
    hub.publish("plant/a", [1])
    deliver(delivery, 1)
    assert [queued_ms(record) > 50_000 for _, record in consume(broker.address, topic)] == [True]


def test_messages_after_a_stall_are_marked_as_queued(
    broker: Running, hub: Mosquitto, topic: str, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(stalls, "PROBE_S", 0.05)
    monkeypatch.setattr(stalls, "RESPONSE_S", 0.5)
    delivery = start(f"{hub.url}/plant/#")
    monkeypatch.setattr(live_source, "MARKED_OUTAGE_S_MIN", 2.0)
    monkeypatch.setattr(live_source, "BURST_S", 600.0)
    hub.process.send_signal(signal.SIGSTOP)
    try:
        until = time.monotonic() + 2.5
        while time.monotonic() < until:
            delivery._step()
    finally:
        hub.process.send_signal(signal.SIGCONT)
    hub.publish("plant/a", [1])
    deliver(delivery, 1)
    assert [queued_ms(record) >= 2500 for _, record in consume(broker.address, topic)] == [True]


def test_a_quiet_topic_is_no_stall() -> None:
    probe = stalls.StallProbe()
    probe.heard(100.0)
    for _ in range(100):
        probe.pinged(now := probe.ping_at)
        probe.heard(now + 1.5)
    assert probe.take_stall() is None
    probe.pinged(probe.ping_at)
    probe.heard(600.0)
    assert probe.take_stall() == 550.0


def test_retained_messages_are_no_backlog(
    broker: Running, hub: Mosquitto, topic: str, start: Start, stopped_ago: Callable[[int], None]
) -> None:
    stopped_ago(600)
    for name in "ab":
        hub.publish(f"yard/{name}", [1], retain=True)
    assert not deliver(start(f"{hub.url}/plant/#?also=yard/+"), 2).warning
    assert not any(queued_ms(record) for _, record in consume(broker.address, topic))
