"""Links, Apprise and heartbeats, against receivers on the loopback interface."""

import os

import pytest

from headworks.foundation.redact import Redactor
from headworks.model.alarms.alerts import Alert, Problem
from headworks.model.alarms.notifications import Notice
from headworks.model.specs import AlertSettings
from headworks.notifications.chat_text import inert
from headworks.notifications.delivery import Undelivered
from headworks.notifications.destinations import recipient_name
from headworks.notifications.webhook import FORMATS
from headworks.system.alarms import sender
from headworks.system.alarms.notifier import recipient_in_episode
from support.receivers import http_server

LINK = "https://plant.example/#/alerts/rule%3Ahot%3Apump%25201%40box"


def message(home, text="pump 1 is hot"):
    alert = Alert(Problem("rule:hot:pump%201", text, severity="critical"), 1, 1, 1)
    notices = [Notice("AlertRaised", alert, text, 1)]
    return sender.compose(home, "plant", notices, Redactor([]), console="https://plant.example", node="box")


@pytest.mark.parametrize("name", FORMATS)
def test_every_format_links_to_the_alert_outside_code_blocks(tmp_path, name):
    assert LINK in FORMATS[name].encode(message(tmp_path)).decode().rpartition("```")[2]


@pytest.mark.parametrize("is_recurrence", [False, True])
def test_the_most_severe_new_alarm_leads_the_message(tmp_path, is_recurrence):
    def notice(kind, severity, *, again=False):
        text = f"{kind} {severity}" + " again" * again
        alert = Alert(Problem(f"rule:r:{text}", text, severity=severity), 1, 1, 1, is_recurrence=again)
        return Notice(kind, alert, text, 1)

    leader = notice("AlertRepeated" if is_recurrence else "AlertRaised", "critical", again=is_recurrence)
    warning, reminder = notice("AlertRaised", "warning"), notice("AlertRepeated", "critical")
    recovery = notice("AlertSolved", "critical")
    with http_server() as receiver:
        batch = [recovery, reminder, warning, leader]
        sender.Sender(tmp_path, "plant", Redactor([]), "", "", "").deliver(receiver.url, batch, set())
    (post,) = receiver.posts
    assert post.body["subject"].endswith(f"] {leader.text}, and 3 more")
    assert batch == [leader, warning, reminder, recovery]
    assert [item["title"] for item in post.body["items"]] == [item.text for item in batch]


def test_a_device_cannot_mention_or_link_in_a_chat(tmp_path):
    body = FORMATS["slack"].encode(message(tmp_path, "@channel [a](b)")).decode()
    assert "channel" in body and "@channel" not in body and "](" not in body


@pytest.mark.parametrize("text", ["_@here_", "@**all**", "<!channel>", "<users/all>", "http://10.0.0.1", "a.example"])
def test_mentions_and_addresses_become_inert_but_look_the_same(text):
    assert inert(text) != text and inert(text).replace("\u200b", "") == text
    assert inert("pump-1@edge: 1.5 < 2.5 bar. Stop") == "pump-1@edge: 1.5 < 2.5 bar. Stop"


def test_a_device_cannot_mention_or_link_through_apprise(tmp_path):
    with http_server() as chat:
        url = f"apprise:{chat.url.replace('http', 'mmost')}/token"
        sender.send(tmp_path, url, message(tmp_path, "@channel [a](http://b)"), set())
    assert chat.posts[0].body["text"].splitlines()[-3:-1] == ["@\u200bchannel [a]\u200b(http:\u200b//b)", LINK]


def test_a_message_that_apprise_skips_is_not_delivered(tmp_path, monkeypatch):
    skip = "from apprise.plugins.custom_json import NotifyJSON\nNotifyJSON.send = lambda *_, **__: True\n"
    (tmp_path / "sitecustomize.py").write_text(skip)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    with http_server() as receiver, pytest.raises(Undelivered, match="sent nothing"):
        sender.send(tmp_path, f"apprise:{receiver.url.replace('http', 'json')}", message(tmp_path), set())


def test_recipients_are_named_without_credentials():
    assert recipient_name("apprise:${secret:night-shift}") == "night-shift"
    assert recipient_name("smtp://me:${secret:mail}@relay?to=a@example.org") == "mail to a@example.org"
    assert recipient_name("https://chat.example/token") == "webhook at chat.example"


def test_destinations_of_one_service_have_distinct_names():
    settings = AlertSettings(to=("https://chat.example/crew", "https://other.example", "https://chat.example/manager"))
    assert [recipient_in_episode(settings, url) for url in settings.to] == [
        "webhook at chat.example (destination 1)",
        "webhook at other.example",
        "webhook at chat.example (destination 3)",
    ]


def test_apprise_sends_to_the_url_in_a_file(tmp_path):
    path = tmp_path / "url"
    path.touch(0o600)
    url = f"apprise:${{file:{path}}}"
    with http_server() as receiver:
        path.write_text(receiver.url.replace("http", "json") + "/token\n")
        sender.send(tmp_path, url, message(tmp_path, "pump.one is hot"), set())
        (post,) = receiver.posts
        assert (post.path, post.body["type"]) == ("/token", "failure")
        assert post.body["message"].splitlines() == ["pump.one is hot", LINK, "since 1970-01-01 00:00:01 UTC"]
        receiver.filtered = [b"pump"]
        with pytest.raises(Undelivered, match="could not deliver"):
            sender.send(tmp_path, url, message(tmp_path), set())
    path.write_text("unknown://token")
    with pytest.raises(Undelivered, match="does not accept the URL"):
        sender.send(tmp_path, url, message(tmp_path), set())


@pytest.mark.parametrize("reply", [b"OK (not found)", b'{"ok":false,"msg":"no such monitor"}'])
def test_a_heartbeat_fails_if_the_monitor_does_not_recognise_it(tmp_path, reply):
    with http_server() as monitor:
        monitor.ping_reply = b"OK"
        sender.ping(tmp_path, monitor.url)
        monitor.ping_reply = reply
        with pytest.raises(Undelivered, match="does not recognise"):
            sender.ping(tmp_path, monitor.url)
