"""A flood of alarms on a real platform: listing, acknowledging, silencing, retiring, and the history."""

import csv
import os
import shutil
import signal

from headworks.client import Client
from headworks.home import Layout
from support.cli import Site, site
from support.receivers import http_server
from support.stages import produce
from support.waiting import wait_for

CONFIG = """
topics: {readings: {}}
alerts:
  after: 0s
  to: URL/
  rules:
    hot: {topic: readings, by: device, when: celsius > 90, severity: critical, message: "{key} is at {celsius:.1f} °C"}
"""


def alarms(here: Site) -> dict[str, dict]:
    return {item["key"]: item for item in Client(here.home).call("GET", "/v1/alerts?all=1")["alerts"] if item["rule"]}


def send(here: Site, readings: dict[str, float]) -> None:
    bootstrap = wait_for(lambda: Client(here.home).platform()["bootstrap"], "the broker")
    produce(
        bootstrap, "readings", [{"key": "hall", "device": key, "celsius": value} for key, value in readings.items()]
    )


def test_each_alarm_of_a_flood_has_its_own_lifecycle():
    with http_server() as chat, site() as here:
        here.up(CONFIG.replace("URL", chat.url))
        here.hw("alert", "silence", "p0001", "--for", "1h", "--note", "maintenance").good()
        send(here, {f"p{number:04}": 95 if number < 1000 else 20 for number in range(10_000)})
        wait_for(lambda: len(alarms(here)) == 1000, "every alarm")
        shared = [item["about"] for item in here.hw("alert", "ls", "--json").json["alerts"] if item["rule"]]
        assert len(shared) == 21 and "rule:hot:+" in shared
        assert alarms(here)["p0500"]["text"] == "rule hot: p0500 is at 95.0 °C"

        send(here, {"p0500": 97.5, "late": 99})
        here.hw("alert", "ack", "rule:hot:p0500", "--note", "on my way").good()
        here.hw("alert", "retire", "p0600").good()
        wait_for(lambda: alarms(here)["p0500"]["reading"]["value"] == 97.5, "the current value")
        wait_for(lambda: "late" in alarms(here) and "p0600" not in alarms(here), "the new and the retired device")

        def digests() -> list[list[str]]:
            return [item["keys"] for post in chat.posts for item in post.body["items"] if item["kind"] == "AlertDigest"]

        wait_for(lambda: ["late"] in digests(), "the digest of the new device")
        assert sum(map(len, digests())) == 981 and len(chat.posts) < 20

        here.hw("stop", "alert-hot").good()
        os.kill(here.pid("system"), signal.SIGKILL)
        wait_for(lambda: here.hw("health").code != 69, "the next system process")
        assert "p0002 is at 95.0" in here.hw("status", "--json").out
        listed = alarms(here)
        assert len(listed) == 1000 and {item["state"] for item in listed.values()} == {"stale"}
        assert {key: item["note"] for key, item in listed.items() if item["taken_by"]} == {"p0500": "on my way"}
        assert [key for key, item in listed.items() if item["silence"]] == ["p0001"]

        here.hw("alert", "retire", "p0002").good()
        wait_for(lambda: ("AlertSolved", "rule:hot:p0002") in chat.alerts(), "the retirement from a stopped rule")
        here.hw("start", "alert-hot").good()
        wait_for(lambda: ("AlertRaised", "rule:hot:p0020") in chat.alerts(), "the next key among the first 20")
        assert not {"p0002", "p0600"} & alarms(here).keys()
        assert ("AlertRaised", "rule:hot:p0001") not in chat.alerts()
        here.hw("alert", "unsilence", "p0001").good()
        wait_for(lambda: ("AlertRaised", "rule:hot:p0001") in chat.alerts(), "the end of the silence")

        send(here, {"p0600": 99})
        wait_for(lambda: "p0600" in alarms(here), "the return of a retired device")
        history = here.hw("alert", "history", "p0*", "--json").json
        assert history["total"] == 1001 and (history["ranking"][0]["key"], history["ranking"][0]["count"]) == (
            "p0600",
            2,
        )
        here.hw("alert", "ack", "rule:hot:*").good()
        assert all(item["taken_by"] for item in alarms(here).values())


ROUTES = """
topics: {readings: {}}
console: {url: "https://plant.example"}
alerts:
  after: 0s
  to: CHAT/
  routes:
    - {to: PAGER/, severity: critical, escalate_after: 2s}
    - {to: PAGER/discord#format=discord, rules: cold}
  rules:
    hot: {topic: readings, by: device, when: celsius > 90, severity: critical}
    cold: {topic: readings, by: device, when: celsius < 5}
"""


def test_alarms_are_routed_and_escalated_and_a_refused_one_blocks_no_other():
    with http_server() as chat, http_server() as pager, site() as here:
        chat.filtered = [b"spam", b"ack rule:hot:long"]
        here.up(ROUTES.replace("CHAT", chat.url).replace("PAGER", pager.url))
        send(here, {"spam": 95, "long": 95})
        wait_for(lambda: "cannot send alerts" in here.hw("status").out, "the refusals")
        wait_for(lambda: ("AlertRaised", "rule:hot:long") in chat.alerts(), "the brief form")
        wait_for(lambda: len(pager.alerts()) == 2, "the escalation")
        assert "https://plant.example/#/alerts/rule%3Ahot%3Aspam" in str(pager.posts)

        send(here, {f"tank-{number}": 0 for number in range(10)})
        wait_for(lambda: ("AlertRaised", "rule:cold:tank-9") in chat.alerts(), "the later alarms")
        wait_for(
            lambda: all(f"tank-{number}: celsius is 0" in str(pager.posts) for number in range(10)), "the split message"
        )

        here.hw("alert", "ack", "rule:hot:long").good()
        here.hw("alert", "silence", "long", "--for", "4s").good()
        wait_for(lambda: ("AlertRepeated", "rule:hot:long") in chat.alerts(), "the expiry")
        assert not alarms(here)["long"]["taken_by"]
        wait_for(lambda: "refused the message about rule:hot:spam" in here.hw("status", "--json").out, "the report")
        assert {about for _, about in pager.alerts()} == {"rule:hot:spam", "rule:hot:long"}


APP = """
version: 2
app: shop
alerts:
  rules:
    hot: {topic: readings, by: device, when: celsius > 90}
"""


def test_the_rule_of_an_app_is_routed_silenced_and_retired():
    with http_server() as pager, site() as here:
        here.up(f"topics: {{readings: {{}}}}\nalerts: {{after: 0s, routes: [{{to: {pager.url}/, rules: shop/hot}}]}}")
        (app := here.root / "shop").mkdir()
        (app / "app.yaml").write_text(APP)
        here.hw("deploy", str(app)).good()
        assert "silenced rule:shop/hot:*" in here.hw("alert", "silence", "shop/hot", "--for", "1h").good().out
        here.hw("alert", "unsilence", "shop/hot").good()
        here.hw("alert", "silence", "rule:shop/hot:q*", "--for", "1h").good()
        send(here, {"quiet": 95, "gone": 95, "back": 95, "in/hunter 22/x": 95})
        wait_for(lambda: len(pager.alerts()) == 3 and len(alarms(here)) == 4, "the routed alarms")

        here.hw("alert", "ack", "rule:shop/hot:back").good()
        here.hw("alert", "retire", "back").good()
        send(here, {"back": 99})
        here.hw("alert", "retire", "gone").good()
        wait_for(lambda: ("AlertSolved", "rule:shop/hot:gone") in pager.alerts(), "the retirement")
        wait_for(lambda: alarms(here).get("back", {}).get("reading", {}).get("value") == 99, "the returned device")
        wait_for(lambda: sum(about.endswith(":back") for _, about in pager.alerts()) > 1, "its notification")
        wait_for(lambda: alarms(here).get("back", {}).get("taken_by") == "", "the end of its acknowledgement")
        assert ("AlertRaised", "rule:shop/hot:quiet") not in pager.alerts()

        def history(query: str) -> list[dict]:
            return Client(here.home).call("GET", f"/v1/alerts/history?{query}")["episodes"]

        here.hw("secret", "set", "token", before=("sh", "-c", 'printf "hunter 22/x" | "$@"', "sh")).good()
        wait_for(lambda: not history("pattern=*hunt*&redacted=1"), "the secret to be unsearchable")
        (episode,) = history("pattern=in/*&redacted=1")
        assert history("pattern=*hunt*") and "hunt" not in episode["about"]


def test_a_new_key_pattern_announces_no_false_recovery():
    with http_server() as chat, site() as here:
        config = CONFIG.replace("URL", chat.url)
        here.up(config.replace("by: device", "key: '*'"))
        bootstrap = wait_for(lambda: Client(here.home).platform()["bootstrap"], "the broker")
        produce(bootstrap, "readings", [{"key": key, "celsius": 95} for key in ("pump", "fan")])
        wait_for(lambda: len(alarms(here)) == 2, "both alarms")
        here.write(config.replace("by: device", "key: 'p*'"))
        here.hw("apply").good()
        wait_for(lambda: "rule changed, state unknown: rule hot: fan" in str(chat.posts), "the excluded key")
        assert "pump" in alarms(here) and ("AlertSolved", "rule:hot:pump") not in chat.alerts()


RECURRING = """
version: 2
topics: {readings: {}}
alerts: {after: 3s, to: URL/, rules: {hot: {topic: readings, by: device, when: celsius > 90}}}
"""


def test_a_new_violation_needs_a_new_acknowledgement_and_its_episode_is_backed_up():
    with http_server() as chat, site() as here, site() as restored:
        (here.folder / "platform.yaml").write_text(f"platform: plant{RECURRING}".replace("URL", chat.url))
        here.hw("up", str(here.folder), "--wait").good()
        send(here, {"=tank": 93})
        first = wait_for(lambda: alarms(here).get("=tank", {}).get("episode"), "the alarm")
        here.hw("alert", "ack", "rule:hot:*", "--note", "on my way").good()
        for celsius in (97, 20, 120):
            send(here, {"=tank": celsius})
        wait_for(lambda: "violated again: rule hot: =tank: celsius is 120" in str(chat.posts), "the second message")
        assert not alarms(here)["=tank"]["taken_by"] and "occurred 2 times" in here.hw("alert", "ls").out
        shown = here.hw("alert", "note", first, "new valve").good().out
        assert "peaked at 97 (limit 90)" in shown and "sent to webhook" in shown
        for mistake in (("note", first, " "), ("show", "../x"), ("history", "--since", "1h", "--until", "2h")):
            assert "cannot" in here.hw("alert", *mistake).err

        here.hw("backup", str(archive := here.root / "backup.tar.gz")).good()
        here.hw("down").good()
        restored.hw("restore", str(archive)).good()
        restored.hw("up", "-d").good()
        send(restored, {"=tank": 20})
        wait_for(lambda: "ended, but not acknowledged" in restored.hw("alert", "ls").out, "the end of the alert")
        restored.hw("alert", "ack", "rule:hot:%3Dtank").good()
        assert restored.hw("alert", "ls", "--json").json["ended"] == []
        rows = list(csv.DictReader(restored.hw("alert", "history", "=tank", "--csv").good().out.splitlines()))
        assert [(row["device"], row["peak"]) for row in rows] == [("'=tank", "120.0"), ("'=tank", "97.0")]
        assert "on my way" in rows[1]["notes"] and "new valve" in rows[1]["notes"]


def test_the_history_is_imported_from_events_and_an_unwritable_journal_is_reported():
    with http_server() as chat, site() as here:
        here.up(CONFIG.replace("URL", chat.url))
        send(here, {"old": 95})
        wait_for(lambda: alarms(here), "the alarm")
        here.hw("alert", "ack", "rule:hot:old", "--note", "removed").good()
        here.hw("alert", "retire", "old").good()
        wait_for(lambda: not alarms(here), "the retirement")
        here.hw("debug", "system", "hold").good()
        shutil.rmtree(journal := here.home / Layout.EPISODES)  # as in a home of 0.4.0
        here.hw("debug", "system", "release").good()
        assert [item["key"] for item in here.hw("alert", "history", "rule:*", "--json").json["episodes"]] == ["old"]
        here.hw("debug", "system", "hold").good()
        imported = journal.rename(here.root / "episodes")
        journal.symlink_to("missing")
        here.hw("debug", "system", "release").good()
        send(here, {"new": 99})
        for id in ("rule:hot:new", "faults:history:episodes"):
            wait_for(lambda id=id: ("AlertRaised", id) in chat.alerts(), id)
        imported.rename(journal.with_name("missing"))
        wait_for(lambda: ("AlertSolved", "faults:history:episodes") in chat.alerts(), "the repair")
        here.hw("debug", "system", "restart").good()
        episodes = here.hw("alert", "history", "rule:*", "--json").json["episodes"]
        assert [(item["key"], item["peak"], item["note"]) for item in episodes] == [
            ("new", 99, ""),
            ("old", None, "removed"),
        ]
