"""`alerts.to` and `alerts.heartbeat`, with real receivers."""

import gzip
import json
import socket
import ssl
import time

import pytest

from headworks.client import Client
from headworks.operations.topics.connection import connected
from headworks.streams.log.record_batch import Record
from support.certificates import self_signed
from support.cli import Site, site
from support.disks import mounted, unwritable_store
from support.ports import free_port
from support.receivers import http_server, mail_server
from support.waiting import wait_for

FLAKY = """
services:
  web: {command: [sh, -c, "test -e repaired && exec sleep 86400; echo no database; exit 1"], ready: spawned}
"""
RAISED, SOLVED = "AlertRaised", "AlertSolved"


def start(here: Site, text: str) -> None:
    here.write(text)
    here.hw("up", str(here.folder), "-d").good()


def condition_ids(here: Site) -> list[str]:
    return [condition["id"] for condition in json.loads(here.hw("status", "--json").out)["conditions"]]


def repair(here: Site) -> None:
    (here.folder / "repaired").touch()
    here.hw("restart", "web")


def test_each_destination_receives_an_alert_and_its_recovery_once() -> None:
    with site() as here, http_server() as hook, mail_server() as relay:
        relay.unknown.add("gone@example.org")
        (here.home / "secrets").mkdir(parents=True, mode=0o700)
        for name, value in (("chat", f"{hook.url}/chat#format=slack"), ("mail", "p@ss/word")):
            (here.home / "secrets" / name).write_text(value)
            (here.home / "secrets" / name).chmod(0o600)
        mail = f"smtp://plant:${{secret:mail}}@127.0.0.1:{relay.port}?to=ops+hw@example.org,gone@example.org"
        start(here, FLAKY + f"alerts:\n  after: 1s\n  to: ['{hook.url}/', '${{secret:chat}}', '{mail}']\n")
        wait_for(lambda: len(hook.posts) >= 2 and relay.mails, "the alert")
        (item,) = next(post for post in hook.posts if post.path == "/").body["items"]
        assert item["title"].startswith("web is not running") and item["output"][-1] == "no database"
        assert "no database" in next(post for post in hook.posts if post.path == "/chat").body["text"]
        assert relay.logins[0] == "\0plant\0p@ss/word" and relay.mails[0].to == ["ops+hw@example.org"]

        here.hw("debug", "system", "restart").good()
        repair(here)
        wait_for(lambda: (SOLVED, "main/web") in hook.alerts(), "the recovery")
        assert [alert for alert in hook.alerts() if alert[1] == "main/web"] == [
            (RAISED, "main/web"),
            (SOLVED, "main/web"),
        ]
        wait_for(lambda: len(relay.mails) == 2, "the recovery by mail")

        test = here.hw("alert", "test")
        assert test.code == 1 and "✓ destination 2: sent" in test.out and "gone@example.org: 550" in test.out
        assert "p@ss" not in here.hw("status", "--json").out + here.hw("config").out
        assert "alerts" in here.hw("secret", "ls").out


@pytest.mark.slow
def test_a_pager_has_one_incident_for_each_alarm_of_a_flood() -> None:
    with site() as here, http_server() as pager:

        def send(numbers: range, celsius: int) -> None:
            records = [Record(b"oven-%d" % number, b'{"celsius": %d}' % celsius) for number in numbers]
            with connected(Client(here.home)) as (cluster, _):
                cluster.producer().append("ovens", records)

        def incidents() -> set[str]:
            newest = {post.body["dedup_key"]: post.body for post in list(pager.posts)}
            alerts = (event["payload"]["custom_details"]["alert"] for event in newest.values() if "payload" in event)
            return {alert for alert in alerts if "oven" in alert}

        (key := here.folder / "key").touch(0o600)
        key.write_text("integration-key")
        url = f"{pager.url}/#format=pagerduty&token=${{file:{key}}}"
        rules = "{hot: {topic: ovens, when: celsius > 250}}"
        start(here, f"topics: {{ovens: {{}}}}\nalerts: {{after: 1s, to: '{url}', rules: {rules}}}")
        here.until("alert-hot", "ready")
        send(range(35), 280)
        wait_for(lambda: len(incidents()) == 35, "the incidents")
        here.hw("debug", "system", "restart").good()
        send(range(1, 35), 180)
        wait_for(lambda: incidents() == {"rule:hot:oven-0"}, "the recoveries")


def test_an_alert_outlasts_an_unreachable_receiver_and_a_restart_of_the_platform() -> None:
    port = free_port()
    with site() as here, http_server() as monitor:
        alerts = (
            f"alerts: {{after: 1s, to: 'http://127.0.0.1:{port}/', heartbeat: '{monitor.url}', heartbeat_every: 1s}}"
        )
        start(here, FLAKY + alerts)
        wait_for(lambda: any(id.startswith("notification:") for id in condition_ids(here)), "the failed delivery")
        assert_heartbeat_stops(monitor)
        repair(here)
        wait_for(lambda: "main/web" not in here.hw("alert", "ls", "--json").out, "the end of the alert")
        here.hw("down").good()
        with http_server(port) as hook:
            here.hw("up", "-d").good()
            wait_for(lambda: len(hook.alerts()) >= 2, "the queued notices")
            assert hook.alerts() == [(RAISED, "main/web"), (SOLVED, "main/web")]
            assert_heartbeat_continues(monitor)


def test_a_private_ca_is_trusted_and_a_literal_url_stays_out_of_bundles() -> None:
    with site() as here, http_server() as hook:
        (pem := here.folder / "ca.pem").write_text(self_signed("localhost", -1, 30))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pem)
        hook.socket = context.wrap_socket(hook.socket, server_side=True)
        url = f"https://localhost:{hook.server_address[1]}/"
        here.up(f"alerts: {{to: ['{url}', '{url}hidden-path#ca={pem}']}}")
        result = here.hw("alert", "test").out
        assert "1: cannot verify the certificate" in result and "2: sent" in result

        def is_redacted() -> bool:
            (bundle := here.root / "bundle.tar.gz").unlink(missing_ok=True)
            here.hw("bundle", str(bundle)).good()
            content = gzip.decompress(bundle.read_bytes())
            return b"ca.pem" in content and b"hidden-path" not in content

        wait_for(is_redacted, "a bundle without the URL")


def test_a_full_disk_is_notified_and_stops_the_heartbeat() -> None:
    with site() as here, http_server() as hook, mounted(here.home, "size=24m,mode=700"):
        tick = "tasks: {tick: {command: ['true'], trigger: {every: 1s}}}\n"
        here.up(tick + f"alerts: {{after: 1s, to: '{hook.url}/', heartbeat: '{hook.url}', heartbeat_every: 1s}}")
        assert_heartbeat_continues(hook)
        with unwritable_store(here.home):
            wait_for(lambda: (RAISED, "store:writes") in hook.alerts(), "the alert")
            assert_heartbeat_stops(hook)
        wait_for(lambda: (SOLVED, "store:writes") in hook.alerts(), "the recovery")
        assert hook.alerts().count((RAISED, "store:writes")) == 1
        assert_heartbeat_continues(hook)
        here.hw("down").good()


@pytest.mark.slow
def test_unavailable_topics_are_notified_and_stop_the_heartbeat() -> None:
    with site() as here, http_server() as hook, socket.create_server(("127.0.0.1", free_port())) as occupied:
        engine = f"engines: {{streams: 'embedded://127.0.0.1:{occupied.getsockname()[1]}'}}\ntopics: {{orders: {{}}}}\n"
        here.write(engine + f"alerts: {{after: 1s, to: '{hook.url}/', heartbeat: '{hook.url}', heartbeat_every: 1s}}")
        here.hw("up", str(here.folder), "-d")
        wait_for(lambda: (RAISED, "topics:broker") in hook.alerts(), "the alert")
        assert_heartbeat_stops(hook)
        occupied.close()
        wait_for(lambda: (SOLVED, "topics:broker") in hook.alerts(), "the recovery", timeout_s=120)
        assert_heartbeat_continues(hook)


def assert_heartbeat_stops(monitor) -> None:
    count, since = -1, 0.0

    def has_missed_three() -> bool:
        nonlocal count, since
        if len(monitor.pings) != count:
            count, since = len(monitor.pings), time.monotonic()
        return time.monotonic() - since > 3.5

    wait_for(has_missed_three, "the heartbeat to stop", timeout_s=30)


def assert_heartbeat_continues(monitor) -> None:
    before = len(monitor.pings)
    wait_for(lambda: len(monitor.pings) >= before + 2, "heartbeats")
