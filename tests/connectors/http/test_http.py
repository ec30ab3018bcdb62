"""The HTTP target and the poller against servers that fail."""

import json
import signal
import socket
import ssl
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest

from headworks.connectors.http.runtime.pages import BODY_BYTES_MAX
from headworks.errors import Error, Unavailable
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import StageSpec
from headworks.stage import group_target
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.broker_server import running
from support.kafka_cluster import make_certificates
from support.ports import own_folder
from support.receivers import http_server
from support.routes import source_at
from support.scripted_server import response, scripted
from support.stages import catch_up, consume, produce, running_stage, stages_by_hand, values
from support.waiting import wait_for

OK = b"HTTP/1.0 200 OK\r\n\r\n"


@pytest.fixture(scope="module")
def broker() -> Iterator[str]:
    with running(own_folder()) as server:
        yield server.address


@pytest.fixture
def topic(broker: str) -> str:
    with connect(broker) as client:
        client.create_topic(name := f"t{uuid.uuid4().hex[:8]}", 1, {})
    return name


@contextmanager
def responding(*responses: bytes, tls: ssl.SSLContext | None = None) -> Iterator[str]:
    """The address of a server that sends these responses in turn."""
    remaining = iter(responses)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.wfile.write(next(remaining, OK))

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def test_the_target_obeys_retry_after_and_survives_kills(broker: str, topic: str, tmp_path: Path) -> None:
    produce(broker, topic, [{"n": n} for n in range(200)])
    with http_server() as server:
        server.refusals += [429]
        spec, started_at = StageSpec(topic, (f"{server.url}/private?a=1#token=s3cret",)), time.monotonic()
        with running_stage(tmp_path, broker, spec) as stage:
            for count in (2, 80):
                wait_for(lambda count=count: len(server.posts) >= count)
                assert time.monotonic() - started_at >= 7
                stage.end(signal.SIGKILL)
                stage.start()
            wait_for(lambda: server.posts[-1].body == {"n": 199})
    by_id = {post.headers["Idempotency-Key"]: post.body["n"] for post in server.posts}
    assert list(by_id.values()) == list(range(200)) and len(server.posts) <= 203
    assert {(post.path, post.headers["Authorization"]) for post in server.posts} == {("/private?a=1", "Bearer s3cret")}
    assert "HTTP 429" in stage.log() and "private" not in stage.log() and "s3cret" not in stage.log()


def test_only_rejected_content_is_dead_lettered(broker: str, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    produce(broker, topic, [{"n": n} for n in range(4)])
    with http_server() as server, stages_by_hand(broker, monkeypatch) as create:
        delivery = create(StageSpec(topic, (f"{server.url}#batch=4",), "select n from records"))
        for status in (302, 401, 403, 404, 500):
            server.refusals.append(status)
            with pytest.raises(Unavailable, match=f"HTTP {status}"):
                catch_up(delivery)
            delivery._close()
        server.refusals += [413, 400, 200, 422]
        catch_up(delivery)
    sent = [[element["value"]["n"] for element in post.body] for post in server.posts]
    assert sent[5:] == [[0, 1, 2, 3], [0, 1], [0], [1], [2, 3]]
    assert len({element["id"] for post in server.posts for element in post.body}) == 4
    assert values(broker, f"{topic}.dlq") == [{"n": 1}]


def test_a_retry_skips_the_accepted_results_of_a_record(
    broker: str, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    produce(broker, topic, [{"n": 0}, {"n": 1}, {"n": 0}])
    sql = "select n from records where n union all select n + 1 from records where n"
    with http_server() as server, stages_by_hand(broker, monkeypatch) as create:
        delivery = create(StageSpec(topic, (server.url.replace("//", "//me:p%40ss@"),), sql))
        server.refusals += [200, 503]
        with pytest.raises(Unavailable):
            catch_up(delivery)
        delivery._close()
        assert catch_up(delivery)._target.written[0].offset == 3
    assert [post.body["n"] for post in server.posts] == [1, 2, 2]
    assert server.posts[0].headers["Authorization"] == "Basic bWU6cEBzcw=="


def test_the_poller_continues_after_bad_responses(broker: str, topic: str, tmp_path: Path) -> None:
    failures = {
        b"HTTP/1.0 503 Busy\r\nRetry-After: 1\r\n\r\n": "HTTP 503",
        b"HTTP/1.0 200 OK\r\nContent-Length: 4\r\n\r\n12": "incomplete response",
        OK + bytes(BODY_BYTES_MAX + 1): "exceeds",
        b"": "cannot reach",
    }
    with (
        responding(OK + b"[1, 2]", *failures, OK + b"<html>", OK + b"3") as server,
        running_stage(tmp_path, broker, StageSpec(f"http://{server}/#every=100ms", (topic,))) as stage,
    ):
        wait_for(lambda: values(broker, topic) == [1, 2, 3])
    assert all(message in stage.log() for message in (*failures.values(), "recovered"))
    assert [record.value for _, record in consume(broker, f"{topic}.dlq")] == [b"<html>"]


def test_https_verifies_the_server(tmp_path: Path) -> None:
    make_certificates(tmp_path)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "node.pem")
    with responding(OK + b"1", tls=tls) as server:
        with pytest.raises(Error, match="cannot verify the certificate"):
            source_at(f"https://{server}#every=1m").newest(1)
        assert source_at(f"https://{server}#every=1m&ca={tmp_path}/ca.pem").newest(1)[0].value == b"1"


@pytest.mark.parametrize(
    ("first", "options", "dead"),
    [
        (response(status=303, Location="/done"), "", []),
        (b"HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + response(), "", []),
        (response(status=302), "accept=302", []),
        (response(status=409), "", [{"n": 0}]),
        (response(status=409), "accept=409&reject=4xx", []),
        (response(status=404), "reject=4xx", [{"n": 0}]),
    ],
    ids=range(6),
)
def test_a_final_response_ends_the_attempts(
    broker: str, topic: str, monkeypatch: pytest.MonkeyPatch, *, first: bytes, options: str, dead: list[object]
) -> None:
    produce(broker, topic, [{"n": n} for n in range(3)])
    with (
        scripted(lambda seen: first if b"0" in seen.body else response()) as (url, requests),
        stages_by_hand(broker, monkeypatch) as create,
    ):
        delivery = catch_up(create(StageSpec(topic, (f"{url}#method=PUT&{options}",))))
    assert [(seen.method, json.loads(seen.body)["n"]) for seen in requests] == [("PUT", n) for n in range(3)]
    assert delivery.progress.dead == len(dead) and (dead or len({seen.port for seen in requests}) == 1)


@pytest.mark.parametrize("batch", ["", "&batch=8"])
def test_consecutive_rejections_count_as_an_outage(
    broker: str, topic: str, monkeypatch: pytest.MonkeyPatch, batch: str
) -> None:
    produce(broker, topic, [{"n": n} for n in range(30)])
    responses = [response(b"<html><h1>The SSL certificate error</h1>\n\x1b for /private, s3cret</html>", 400)]
    with scripted(lambda _: responses[-1]) as (url, _), stages_by_hand(broker, monkeypatch) as create:
        delivery = create(StageSpec(topic, (f"{url}/private#token=s3cret{batch}",)))
        for _ in range(2):
            with pytest.raises(Unavailable, match=r"11 records in a row .* The SSL certificate error +for \*+, \*+ \("):
                catch_up(delivery)
            delivery._close()
        responses.append(response())
        assert catch_up(delivery).progress.delivered == 20
    assert values(broker, f"{topic}.dlq") == [{"n": n} for n in range(10)]
    assert "The SSL certificate error" in str(consume(broker, f"{topic}.dlq")[0][1].headers)


@pytest.mark.parametrize("options", ["", "&batch=10"])
def test_a_record_beyond_max_age_is_counted_instead_of_sent(
    broker: str, topic: str, monkeypatch: pytest.MonkeyPatch, options: str
) -> None:
    now_ms = int(time.time() * 1000)
    with connect(broker) as client:
        ages_s = (7200, 1800, -7200, -1800, 0)
        client.producer().append(topic, [Record(None, b'{"age":%d}' % age, (), now_ms - 1000 * age) for age in ages_s])
    with http_server() as server, stages_by_hand(broker, monkeypatch) as create:
        delivery = create(StageSpec(topic, (f"{server.url}#max_age=1h{options}",), "select age from records"))
        catch_up(delivery)
    sent = [post.body for post in server.posts] if not options else [item["value"] for item in server.posts[0].body]
    assert sent == [{"age": 1800}, {"age": -1800}, {"age": 0}]
    assert delivery.counts == RecordCounts(received=5, delivered=3, expired=2)
    assert "`max_age`" in delivery.warning


@pytest.mark.parametrize("delay", ["outage", "connecting"])
def test_max_age_is_checked_at_each_attempt(
    broker: str, topic: str, monkeypatch: pytest.MonkeyPatch, delay: str
) -> None:
    produce(broker, topic, [{"state": "ON"}])
    clock = [time.time()]
    monkeypatch.setattr(group_target, "time", SimpleNamespace(time=lambda: clock[-1]))
    if delay == "connecting":
        real_connect = socket.socket.connect

        def slow_connect(connection: socket.socket, address: tuple[str, int]) -> None:
            if server.url.endswith(f":{address[1]}"):
                clock.append(time.time() + 7200)
            real_connect(connection, address)

        monkeypatch.setattr(socket.socket, "connect", slow_connect)
    with http_server() as server, stages_by_hand(broker, monkeypatch) as create:
        delivery = create(StageSpec(topic, (f"{server.url}#max_age=1h",)))
        server.refusals.append(503)
        with pytest.raises(Unavailable):
            catch_up(delivery)
        delivery._close()
        clock.append(time.time() + 7200)
        assert catch_up(delivery).counts == RecordCounts(received=1, expired=1)
    assert [post.body for post in server.posts if post.body] == [{"state": "ON"}] * (delay == "outage")
