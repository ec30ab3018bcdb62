"""A cluster sends each alert once, including those of its edge nodes."""

import json

import pytest

from headworks.client import Client
from support.background import settle
from support.cli import Site
from support.machines import machines, power_off
from support.receivers import http_server
from support.stages import produce
from support.tunnels import with_openssh
from support.waiting import wait_for

RAISED, SOLVED = "AlertRaised", "AlertSolved"
FLAKY = 'services: {pump: {command: [sh, -c, "test -e repaired && exec sleep 86400; exit 1"], ready: spawned}}\n'


def set_chat(server: Site, url: str, option: str) -> None:
    server.hw("secret", "set", "chat", option, before=("sh", "-c", f'printf %s "{url}" | "$@"', "sh")).good()


def test_the_destinations_of_one_server_outlive_it() -> None:
    with with_openssh(), http_server() as hook, machines("a", "b", "c", "box", edges=["box"]) as (a, b, c, box):

        def kinds(subject: str) -> list[str]:
            return [kind for kind, about in hook.alerts() if about == subject]

        set_chat(a, f"{hook.url}/", "--local")
        a.up("alerts: {after: 2s, to: '${secret:chat}'}")
        for server in (b, c):
            wait_for(lambda server=server: server.hw("alert", "test").code == 0, "the inherited destination")
        assert not (box.home / "secrets/chat").exists() and box.hw("alert", "test").code != 0
        assert "send alerts" not in a.hw("status").out

        b.write(FLAKY)
        b.hw("up", str(b.folder), "-d").good()
        wait_for(lambda: kinds("main/pump@b"), "the alert of a server without destinations")
        settle(a.home, b.home, c.home)

        power_off(a)  # with the cluster store; c has no platform.yaml
        wait_for(lambda: kinds("store:shared"), "the alert for the lost store")
        wait_for(lambda: "store:shared" in c.hw("alert", "ls", "--json").out, "the alert of the unconfigured server")
        (b.folder / "repaired").touch()
        b.hw("restart", "pump")
        wait_for(lambda: SOLVED in kinds("main/pump@b"), "the recovery")
        a.hw("up", "-d").good()
        wait_for(lambda: SOLVED in kinds("store:shared"), "the store's return")
        assert_announced((a, b, c), set())
        assert kinds("main/pump@b") == kinds("store:shared") == [RAISED, SOLVED], hook.alerts()

        a.up("alerts: {after: 2s}")
        wait_for(lambda: "no destination is configured" in c.hw("alert", "test").err, "the withdrawal")


@pytest.mark.slow
def test_a_destination_that_only_one_server_can_use_is_a_risk() -> None:
    with http_server() as hook, machines("a", "b") as (a, b):
        set_chat(b, f"{hook.url}/unrelated", "--local")
        set_chat(a, f"{hook.url}/", "--local")
        a.up("alerts: {to: '${secret:chat}'}")
        wait_for(lambda: "only a can send alerts" in a.hw("status").out, "the risk")
        refused = b.hw("alert", "test")
        assert refused.code != 0 and "lacks a secret" in refused.out + refused.err and not hook.alerts()

        set_chat(a, f"{hook.url}/", "--force")
        wait_for(lambda: b.hw("alert", "test").code == 0, "the shared secret")
        assert "send alerts" not in a.hw("status").out


@pytest.mark.slow
def test_each_alert_is_sent_once_also_after_the_loss_of_a_server() -> None:
    with with_openssh(), http_server() as hook, machines("a", "b", "c", "box", edges=["box"]) as (a, b, c, box):

        def kinds(subject: str) -> list[str]:
            return [kind for kind, about in hook.alerts() if about == subject]

        def has_alert(server, subject: str) -> bool:
            return any(alert["about"] == subject for alert in server.hw("alert", "ls", "--json").json["alerts"])

        for server in (a, b, c):
            server.up(f"alerts: {{after: 2s, to: '{hook.url}/'}}")
        box.write(FLAKY)
        box.hw("up", str(box.folder), "-d").good()
        for server in (a, b, c):
            wait_for(lambda server=server: has_alert(server, "main/pump@box"), "the edge node's alert")
        (listed,) = json.loads(b.hw("status", "--json").out)["conditions"]
        assert (listed["id"], listed["node"]) == ("main/pump@box", "box")

        assert_announced((a, b, c), {"main/pump@box"})
        c.hw("down").good()
        for server in (a, b):
            wait_for(lambda server=server: has_alert(server, "node:c"), "the alert for the lost server")
        (box.folder / "repaired").touch()
        box.hw("restart", "pump")
        wait_for(lambda: SOLVED in kinds("main/pump@box"), "the edge node's recovery")
        c.hw("up", "-d").good()  # it still has the edge node's alert
        wait_for(lambda: SOLVED in kinds("node:c") and not has_alert(c, "main/pump@box"), "the server's return")

        assert_announced((a, b, c), set())
        a.hw("down").good()  # with the cluster store
        for server in (b, c):
            wait_for(lambda server=server: has_alert(server, "store:shared"), "the alert for the lost store")
        a.hw("up", "-d").good()
        for server in (b, c):
            wait_for(lambda server=server: not has_alert(server, "store:shared"), "the store's return")
        assert_announced((a, b, c), set())
        for subject in ("main/pump@box", "node:c", "store:shared"):
            assert kinds(subject) == [RAISED, SOLVED], hook.alerts()


@pytest.mark.slow
def test_the_alarms_of_an_edge_node_are_handled_on_any_server() -> None:
    with with_openssh(), http_server() as hook, machines("a", "b", "box", edges=["box"]) as (a, b, box):

        def alarms(node: Site) -> dict[str, dict]:
            listed = Client(node.home).call("GET", "/v1/alerts?all=1")["alerts"]
            return {alert["key"]: alert for alert in listed if alert["rule"]}

        def notified() -> list[str]:
            items = [item for post in hook.posts for item in post.body["items"] if item["kind"] != SOLVED]
            single = [item["unit"][len("rule:hot:") : -len("@box")] for item in items if "rule:hot:p" in item["unit"]]
            return single + [key for item in items for key in item.get("keys", ())]

        a.up(f"alerts: {{after: 1s, to: '{hook.url}/'}}")
        box.up("topics: {readings: {}}\nalerts: {after: 1s, rules: {hot: {topic: readings, when: celsius > 90}}}")
        b.hw("alert", "silence", "p01", "--for", "1h").good()
        box.hw("alert", "silence", "p40", "--for", "1h").good()
        wait_for(lambda: "p40@box" in a.hw("alert", "silences").out, "the silence of the edge node")
        bootstrap = wait_for(lambda: Client(box.home).platform()["bootstrap"], "the broker")
        keys = [f"p{number:02}" for number in range(50)]
        produce(bootstrap, "readings", [{"key": key, "celsius": 95} for key in keys])
        wait_for(lambda: len(notified()) >= 48, "the notifications")
        assert alarms(a)["p30"]["reading"]["value"] == 95 and sorted(alarms(a)) == keys

        b.hw("alert", "ack", alarms(box)["p30"]["episode"], "--note", "from b").good()
        second = Client(a.home).call("POST", "/v1/alerts/rule:hot:p30@box", {"by": "bob"})
        assert second["warning"].endswith("has acknowledged rule:hot:p30 first")
        assert alarms(box)["p30"]["note"] == "from b"
        box.hw("alert", "ack", "rule:hot:p02", "--note", "on site").good()
        wait_for(lambda: "on site" in a.hw("alert", "ls").out, "the acknowledgement of the edge node")
        assert a.hw("alert", "history", "p*", "--json").json["total"] == 50
        assert sorted(notified()) == sorted(set(keys) - {"p01", "p40"})
        assert "rule hot (on box): " in str(hook.posts) and "conditions:more" not in str(hook.posts)

        box.hw("down").good()
        wait_for(lambda: alarms(a)["p31"]["state"] == "stale", "the last known alarms")
        a.hw("alert", "ack", "rule:hot:p31@box", "--note", "offline").good()
        assert "box does not have this change yet" in a.hw("alert", "retire", "p32").good().out
        box.hw("up", "-d").good()
        wait_for(lambda: alarms(box)["p31"]["note"] == "offline" and "p32" not in alarms(box), "the reconnection")
        b.hw("alert", "silence", "p02", "--for", "4s").good()
        wait_for(lambda: notified().count("p02") == 2, "the expiry")
        settle(a.home, b.home)
        assert notified().count("p02") == 2
        assert (SOLVED, "rule:hot:p00@box") not in hook.alerts()


@pytest.mark.slow
def test_an_alarm_escalates_after_the_loss_of_its_server() -> None:
    with http_server() as chat, http_server() as pager, machines("a", "b") as (a, b):

        def alarms(node: Site) -> dict[str, dict]:
            listed = Client(node.home).call("GET", "/v1/alerts?all=1")["alerts"]
            return {alert["key"]: alert for alert in listed if alert["rule"]}

        def send(celsius: int, *keys: str) -> None:
            bootstrap = wait_for(lambda: Client(a.home).platform()["bootstrap"], "the broker")
            produce(bootstrap, "readings", [{"key": key, "celsius": celsius} for key in keys])

        routes = f"[{{to: '{pager.url}/', rules: hot, escalate_after: 20s}}]"
        rules = "{hot: {topic: readings, when: celsius > 90}}"
        a.up(f"topics: {{readings: {{}}}}\nalerts: {{after: 1s, to: '{chat.url}/', routes: {routes}, rules: {rules}}}")
        send(95, "open", "taken")
        wait_for(lambda: len(alarms(b)) == 2, "both alarms")
        b.hw("alert", "ack", "rule:hot:taken").good()
        episode = alarms(a)["open"]["episode"]
        a.hw("alert", "note", episode, "before the loss").good()
        settle(a.home, b.home)

        power_off(a)
        assert wait_for(pager.alerts, "the escalation") == [(RAISED, "rule:hot:open@a")]
        assert alarms(b)["open"]["state"] == "stale" and alarms(b)["taken"]["taken_by"]
        b.hw("alert", "ack", "rule:hot:open@a", "--note", "offline").good()
        assert "before the loss" in b.hw("alert", "note", episode, "during the loss").good().out
        assert b.hw("alert", "history", "rule:*", "--json").json["total"] == 2
        a.hw("up", "-d").good()
        wait_for(lambda: alarms(a)["open"]["note"] == "offline", "the acknowledgement")
        wait_for(lambda: "during the loss" in a.hw("alert", "show", episode).out, "the note")
        assert "rule:hot:open@a" in b.hw("alert", "ls", "--json").out
        send(20, "open", "taken")
        wait_for(lambda: (SOLVED, "rule:hot:open@a") in pager.alerts() and not alarms(b), "the recovery")
        assert (RAISED, "rule:hot:open@a") not in chat.alerts()


@pytest.mark.slow
def test_servers_send_each_violation_of_an_edge_node() -> None:
    with with_openssh(), http_server() as hook, machines("a", "b", "box", edges=["box"]) as (a, b, box):

        def violate(celsius: int) -> None:
            produce(bootstrap, "readings", [{"key": "p", "celsius": value} for value in (20, celsius)])
            wait_for(lambda: f"celsius is {celsius}" in str(hook.posts), "the message")
            settle(a.home, b.home)

        def episodes(node: Site) -> list[tuple[float, str, bool]]:
            listed = node.hw("alert", "history", "p", "--json").json["episodes"]
            return [(item["peak"], item["note"], bool(item["notified"])) for item in listed]

        a.up(f"alerts: {{after: 1s, to: '{hook.url}/'}}")
        rules = "alerts: {after: 1s, rules: {hot: {topic: readings, when: celsius > 90}}}"
        (box.folder / "platform.yaml").write_text(f"version: 2\nplatform: test\ntopics: {{readings: {{}}}}\n{rules}")
        box.hw("up", str(box.folder), "--wait").good()
        bootstrap = wait_for(lambda: Client(box.home).platform()["bootstrap"], "the broker")
        violate(91)
        violate(92)
        assert [kind for kind, about in hook.alerts() if about == "rule:hot:p@box"] == [RAISED, "AlertRepeated"]
        b.hw("alert", "ack", "rule:hot:p", "--note", "seen").good()
        violate(93)
        expected = [(93, "", True), (92, "seen", True), (91, "seen", True)]
        wait_for(lambda: all(episodes(node) == expected for node in (a, b, box)), "the same history")
        assert not any("acknowledged by" in node.hw("alert", "ls").out for node in (a, b, box))


def assert_announced(servers, announced: set[str]) -> None:
    """Wait until every server knows what was sent. A server that leaves earlier takes its receipts with it."""

    def receipts(server) -> set[str]:
        (outbox,) = json.loads((server.home / "runtime/system/notifications.json").read_text()).values()
        return set(outbox["announced"])

    wait_for(lambda: all(receipts(server) == announced for server in servers), "the announcements")
    settle(*(server.home for server in servers))
