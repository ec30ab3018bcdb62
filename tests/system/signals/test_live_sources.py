"""MQTT and webhook stages in a running platform."""

import gzip
import json
import os
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from itertools import count

from support.cli import Site, site
from support.ports import free_port
from support.receivers import http_server
from support.recipes import service_site
from support.secret_commands import set_secret
from support.shipped_recipes import declare
from support.waiting import TIMEOUT_S, wait_for

SCHEMA = '{"version": "1.0", "type": "object", "required": ["n"]}'


def text_of(here: Site, *command: str) -> str:
    done = here.hw(*command)
    return " ".join((done.out + done.err).split())


def numbers(here: Site, topic: str) -> list[int]:
    lines = here.hw("topic", "tail", topic, "--raw", "-n", "10000").good().out.splitlines()
    return [json.loads(line)["n"] for line in lines]


def test_mqtt_messages_flow_from_a_provisioned_broker_through_a_window() -> None:
    with service_site() as here:
        port = free_port()
        (here.folder / "schema.json").write_text(SCHEMA)
        set_secret(here, "wrong", "wrong-password").good()
        here.up(f"""{declare("mosquitto", port=port)}
commit_interval: 2s
topics: {{raw: {{schema: schema.json}}}}
stages:
  sensors: {{from: "service:server/plant/#", to: raw}}
  denied: {{from: "mqtt://nobody:${{secret:wrong}}@127.0.0.1:{port}/#", to: other}}
  sums: {{from: raw, to: sums, window: 1s, sql: select sum(n) as n from records}}
""")
        assert list(json.loads(here.hw("status", "--json").out)["unsubscribed"]) == ["main/denied"]
        for payload in ("{broken", '{"n":7}'):
            here.hw(
                "service", "exec", "server", "mosquitto_pub", "-r", "-q", "1", "-t", "plant/a", "-m", payload
            ).good()
        wait_for(lambda: numbers(here, "sums") == [7])
        assert "{broken" in text_of(here, "topic", "tail", "raw.dlq")
        advice = wait_for(lambda: (text := text_of(here, "doctor", "dead-letters")).count("raw.dlq") and text)
        assert "send the rejected messages again" in " ".join(advice.split()) and "--skip" not in advice
        assert "before it reached the topic" in text_of(here, "topic", "redrive", "raw.dlq")
        assert f"from mqtt://127.0.0.1:{port}/plant/#: at least once" in text_of(here, "why", "sensors")
        assert "1 record from mqtt://" in text_of(here, "stage", "try", "sensors", "-n", "1")
        assert "cannot be read again" in text_of(here, "stage", "replay", "sensors", "--from", "earliest")
        wait_for(lambda: "Not authorized" in text_of(here, "status"))
        assert "wrong-password" not in text_of(here, "why", "denied")


def test_validation_reports_a_missing_extra() -> None:
    with site() as here:
        here.write('stages: {sensors: {from: "mqtt://127.0.0.1/#", to: raw}}\n')
        (here.root / "sitecustomize.py").write_text("import sys; sys.modules['paho'] = None")
        done = here.hw("validate", env={"PYTHONPATH": str(here.root), "HEADWORKS_INSTALL_EXTRAS": "0"})
        assert done.code == 2 and "the extra `mqtt` is not installed" in done.err and "paho-mqtt" in done.err


def test_a_webhook_stores_every_accepted_request() -> None:
    port, open_port, accepted, sequence, done = free_port(), free_port(), list[int](), count(3), threading.Event()

    def post(body: bytes, path: str = "/orders", token: str = "s3cret-token", method: str = "POST") -> int:
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, body, {"Authorization": f"Bearer {token}"})
            return connection.getresponse().status

    def send() -> None:
        while not done.wait(0.05):
            with suppress(OSError, HTTPException):
                if post(b'{"n":%d}' % (number := next(sequence))) == 200:
                    accepted.append(number)

    def await_progress() -> None:
        goal = len(accepted) + 20
        wait_for(lambda: len(accepted) > goal)

    with site() as here, http_server() as server, ThreadPoolExecutor(4) as pool:
        (here.folder / "schema.json").write_text(SCHEMA)
        set_secret(here, "hook", "s3cret-token").good()
        here.up(f"""
topics: {{orders: {{schema: schema.json}}}}
stages:
  hooks: {{from: "webhook:/orders?token=${{secret:hook}}", listen: {{http: "tcp://127.0.0.1:{port}"}}, to: orders}}
  open: {{from: "webhook:/", listen: {{http: "tcp://127.0.0.1:{open_port}"}}, to: orders}}
  forward: {{from: orders, to: "{server.url}/in#batch=100"}}
""")
        wait_for(lambda: post(b'{"n":1}\n{"n":2}', "/orders?token=s3cret-token", token="") == 200)
        assert [post(b"{}", token="wröng"), post(b"{}", "/other"), post(b"", method="GET")] == [401, 404, 405]
        assert [post(body) for body in (b"", b"{", b'[{"n":0},{}]', bytes(3_000_000))] == [400, 400, 400, 413]
        for headers, status in (({"Origin": "null"}, 403), ({"Content-Encoding": "br"}, 415)):
            with closing(HTTPConnection("127.0.0.1", open_port, timeout=TIMEOUT_S)) as connection:
                connection.request("POST", "/", b'{"n":0}', headers)
                assert connection.getresponse().status == status
        assert numbers(here, "orders") == [1, 2]
        try:
            for _ in range(4):
                pool.submit(send)
            await_progress()
            os.kill(here.units()["hooks"]["pid"], signal.SIGKILL)
            await_progress()
            here.hw("restart", "hooks").good()
            await_progress()
            os.kill(here.pid("broker"), signal.SIGKILL)
            await_progress()
        finally:
            done.set()
        pool.shutdown()
        stored = numbers(here, "orders")
        assert {*accepted} <= {*stored} and len({*stored}) == len(stored)
        assert "Traceback" not in text_of(here, "logs", "hooks")

        def forwarded() -> set[int]:
            return {element["value"]["n"] for request in server.posts for element in request.body}

        wait_for(lambda: forwarded() == {*stored})
        server.posts.clear()
        here.hw("stage", "replay", "forward", "--from", "earliest", "--yes").good()
        wait_for(lambda: forwarded() == {*stored})


def test_webhooks_read_forms_get_uploads_and_line_protocol() -> None:
    station, influx = free_port(), free_port()

    def send(port: int, method: str, path: str, body: bytes = b"", **headers: str) -> int:
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, body, {name.replace("_", "-"): text for name, text in headers.items()})
            return connection.getresponse().status

    def stored(topic: str) -> list[dict[str, object]]:
        return list(map(json.loads, here.hw("topic", "tail", topic, "--raw").good().out.splitlines()))

    with site() as here:
        set_secret(here, "hook", "s3cret").good()
        here.up(f"""
stages:
  station:
    from: "webhook:/up/*?methods=GET,POST&token=${{secret:hook}}&parameter=PASSWORD&headers=X-Id"
    listen: {{http: "tcp://127.0.0.1:{station}"}}
    fields: {{tempf: tempf float, site: $path.-1, event: $query.event, sender: $header.X-Id}}
    to: weather
  influx: {{from: "webhook:/write", listen: {{http: "tcp://127.0.0.1:{influx}"}}, format: influx, to: metrics}}
""")
        path, form = "/up/roof?PASSWORD=s3cret&event=up", "application/x-www-form-urlencoded"
        assert send(station, "GET", f"{path}&tempf=70.5", X_Id="a") == 200
        assert send(station, "POST", path, b"tempf=9.5", Content_Type=form, X_Id="a") == 200
        assert (
            send(influx, "POST", "/write?db=x", gzip.compress(b"cpu,host=a load=1.5\n"), Content_Encoding="gzip") == 204
        )
        origin = {"site": "roof", "event": "up", "sender": "a"}
        assert stored("weather") == [{"tempf": 70.5, **origin}, {"tempf": 9.5, **origin}]
        assert [(row["host"], row["load"]) for row in stored("metrics")] == [("a", 1.5)]
        assert "s3cret" not in here.hw("topic", "tail", "weather", "--json").good().out
