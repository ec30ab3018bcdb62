"""`hw alert`, against a mail server and an HTTP server on the loopback interface."""

import json
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from headworks.cli.main import main
from headworks.notifications.delivery import Undelivered
from headworks.notifications.destinations import format_for
from headworks.notifications.message import (
    CHAT_ITEMS_MAX,
    ITEMS_MAX,
    SUBJECT_CHARACTERS_MAX,
    alert_of,
    text_of,
    without_records,
)
from headworks.notifications.pagers import PAGERS, PagerDestination, pager_request
from headworks.notifications.webhook import FORMATS, Webhook
from headworks.operations.alarms.options import parse_server
from support.receivers import HttpServer, MailServer, http_server, mail_server

HOST = socket.gethostname()


def event(kind: str = "RunFailed", about: str = "main/backup", run: int = 1, **more: Any) -> dict[str, Any]:
    data = {"run": f"{about}#{run}", "code": 3, "signal": None}
    value = {"kind": kind, "about": about, "at": 1_790_000_000.0, "text": f"{about}#{run} ended: exit 3", "data": data}
    return {"topic": "events", "time": value["at"], "output": ["no space on /backup"], "value": {**value, **more}}


@pytest.fixture(autouse=True)
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The environment of a run that was started for one failure."""
    home = tmp_path / "home"
    (home / "runtime").mkdir(parents=True)
    (home / "runtime/platform").write_text("mine")
    for name in ("http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY", "SMTP_PASSWORD", "WEBHOOK_URL"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HEADWORKS_HOME", str(home))
    monkeypatch.setenv("HEADWORKS_RECORDS", str(tmp_path / "records"))
    (tmp_path / "records").write_text(json.dumps(event()) + "\n")


@pytest.fixture
def mails() -> Iterator[MailServer]:
    with mail_server() as server:
        yield server


@pytest.fixture
def http() -> Iterator[HttpServer]:
    with http_server() as server:
        yield server


def mail(server: MailServer, *more: str) -> int:
    return main(["alert", "mail", "--to", "ops@example.org", "--server", f"127.0.0.1:{server.port}", *more])


# --- mail


def test_a_mail_names_platform_host_unit_and_cause_and_has_the_last_output(mails: MailServer, tmp_path: Path) -> None:
    assert mail(mails, "--to", "anna@example.org", "--from", "hw@example.org") == 0
    ((sender, to, message),) = mails.mails
    assert (sender, to) == ("hw@example.org", ["ops@example.org", "anna@example.org"])
    assert message["Subject"] == f"[mine@{HOST}] backup failed: exit 3"
    lines = [line.strip() for line in message.get_content().splitlines()]
    assert "| no space on /backup" in lines and f"hw why backup --home {tmp_path}/home" in lines


@pytest.mark.parametrize("about", ["rule:hot:p", "device:main/pumps:p", "gateway:main/pumps:plc:502", "stage:main/up"])
def test_every_format_has_place_and_start_and_only_the_platform_has_commands(about: str) -> None:
    data = {"since": 1_789_999_000.0, "command": "hw status", "severity": "critical"}
    record = event("AlertRepeated", about, text="too hot", data=data)
    record |= {"labels": {"hall": "North"}, "link": "https://console.test/#/alerts/p"}
    alert = alert_of([record], "mine", "db1", zone=ZoneInfo("Europe/Berlin"))
    bodies = [form.encode(alert).decode() for name, form in FORMATS.items() if name != "json"]
    for body in bodies:
        assert ("hw " in body) == about.startswith("stage:")
    for service in PAGERS:
        pager = PagerDestination(service, "https://pager.test/", "key")
        bodies.append(json.dumps(pager_request(pager, alert.items[0], "key", "mine", alert.zone).body))
    for body in bodies:
        assert "too hot" in body and "hall: North" in body and record["link"] in body
        assert "since 2026-09-21 15:56:40 CEST (Europe/Berlin)" in body
    assert json.loads(FORMATS["json"].encode(alert))["items"][0]["commands"][0] == "hw status"


def test_a_password_comes_from_a_file_or_the_environment(
    mails: MailServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "password").write_text("from a file\n")
    assert mail(mails, "--user", "hw", "--password-file", str(tmp_path / "password")) == 0
    assert mail(mails, "--user", "hw") == 2
    monkeypatch.setenv("SMTP_PASSWORD", "from outside")
    assert mail(mails, "--user", "hw") == 0
    assert mails.logins == ["\0hw\0from a file", "\0hw\0from outside"]


def test_a_temporary_smtp_failure_is_retried_without_duplicate_mail(mails: MailServer) -> None:
    mails.refusals = ["451 later"]
    assert mail(mails, "--to", "anna@example.org", "--timeout", "30") == 0
    assert [received.to for received in mails.mails] == [["anna@example.org"], ["ops@example.org"]]


def test_a_busy_server_is_retried_even_if_another_recipient_is_unknown(mails: MailServer) -> None:
    mails.busy, mails.refusals, mails.unknown = ["452 no room"], ["451 later"], {"gone@example.org"}
    assert mail(mails, "--to", "gone@example.org", "--timeout", "30") == 1
    assert [received.to for received in mails.mails] == [["ops@example.org"]]


@pytest.mark.parametrize("mechanism", ["PLAIN", "LOGIN", "CRAM-MD5"])
def test_non_ascii_credentials_are_sent_as_utf8(
    mails: MailServer, monkeypatch: pytest.MonkeyPatch, mechanism: str
) -> None:
    mails.mechanism = mechanism
    monkeypatch.setenv("SMTP_PASSWORD", "grün§1")
    expected = (1, []) if mechanism == "CRAM-MD5" else (0, ["\0jörg\0grün§1"])
    assert (mail(mails, "--user", "jörg"), mails.logins) == expected


def test_an_error_reply_to_quit_does_not_resend_the_mail(mails: MailServer) -> None:
    mails.quit_reply = "421 closing"
    assert mail(mails, "--timeout", "5") == 0
    assert len(mails.mails) == 1


def test_the_default_smtp_port_depends_on_the_encryption() -> None:
    for more, port in (({}, 25), ({"starttls": True}, 587), ({"tls": True}, 465)):
        options = {"starttls": False, "tls": False, "user": "", "password_file": None, **more}
        assert parse_server("mail.example.org", **options).port == port  # type: ignore[arg-type]
    assert parse_server("mail.example.org:2525", **options).port == 2525  # type: ignore[arg-type]


def test_an_undelivered_mail_is_a_failure(mails: MailServer, capsys: pytest.CaptureFixture[str]) -> None:
    mails.unknown = {"ops@example.org"}
    assert mail(mails) == 1
    assert "rejected recipients: ops@example.org: 550 no such mailbox" in " ".join(capsys.readouterr().err.split())
    assert mail(mails, "--starttls") == 1
    assert "STARTTLS" in capsys.readouterr().err
    assert mails.mails == []


def test_no_password_leaves_the_machine_unencrypted(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SMTP_PASSWORD", "secret")
    assert main(["alert", "mail", "--to", "a@example.org", "--server", "mail.invalid", "--user", "hw"]) == 2
    assert "unencrypted" in capsys.readouterr().err


# --- webhook


@pytest.mark.parametrize("form", ["json", "slack", "teams"])
def test_a_message_has_the_zone_of_the_platform(http: HttpServer, tmp_path: Path, form: str) -> None:
    (tmp_path / "home/runtime/zone").write_text("Europe/Berlin\n")
    assert main(["alert", "webhook", http.url, "--format", form]) == 0
    assert "2026-09-21 16:13:20 CEST" in json.dumps(http.posts[0].body)


def test_a_webhook_gets_the_format_that_its_service_reads(http: HttpServer, monkeypatch: pytest.MonkeyPatch) -> None:
    assert main(["alert", "webhook", f"{http.url}/hook", "--header", "X-Site: north"]) == 0
    assert main(["alert", "webhook", http.url, "--format", "slack"]) == 0
    monkeypatch.setenv("WEBHOOK_URL", http.url)
    assert main(["alert", "webhook", "--format", "teams"]) == 0
    plain, slack, teams = http.posts
    assert plain.path == "/hook" and plain.headers["X-Site"] == "north"
    assert plain.body["schema"] == "hw.alert/1" and plain.body["items"][0]["run"] == "main/backup#1"
    assert plain.body["items"][0]["code"] == 3 and plain.body["items"][0]["output"] == ["no space on /backup"]
    assert slack.body["text"].startswith(f"*[mine@{HOST}] backup failed: exit 3*")
    assert (
        teams.body["attachments"][0]["content"]["body"][0]["inlines"][0]["text"]
        == f"[mine@{HOST}] backup failed: exit 3"
    )


def test_a_test_alert_needs_no_records_and_no_platform(http: HttpServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("HEADWORKS_RECORDS")
    assert main(["alert", "webhook", http.url]) == 2 and http.posts == []
    assert main(["alert", "webhook", http.url, "--test"]) == 0
    assert "only a test" in http.posts[0].body["subject"]


def test_busy_receivers_are_retried_but_wrong_urls_are_not(
    http: HttpServer, capsys: pytest.CaptureFixture[str]
) -> None:
    http.refusals = [503]
    assert main(["alert", "webhook", http.url, "--timeout", "30"]) == 0
    assert len(http.posts) == 2
    for status in (404, 302):
        http.refusals = [status]
        assert main(["alert", "webhook", f"{http.url}/secret-token"]) == 1
        output = capsys.readouterr().err
        assert str(status) in output and "secret-token" not in output
    assert len(http.posts) == 4
    http.refusals = [503]
    assert main(["alert", "webhook", http.url, "--timeout", "0"]) == 1


def test_the_retry_delay_of_a_receiver_is_honoured(http: HttpServer) -> None:
    http.refusals = [429]
    with pytest.raises(Undelivered) as refused:
        Webhook(http.url, {}, "json", alert_of([event()], "mine", "db1")).send(10.0)
    assert (refused.value.again, refused.value.wait_s) == (True, 7.0)


@pytest.mark.parametrize(
    ("url", "form"),
    [
        ("https://hooks.slack.com/services/T1/B2/x", "slack"),
        ("https://works.webhook.office.com/webhookb2/x", "teams"),
        ("https://prod-7.westeurope.logic.azure.com:443/workflows/x", "teams"),
        ("https://discord.com/api/webhooks/1/x", "discord"),
        ("https://discord.com/api/webhooks/1/x/slack", "slack"),
        ("https://ntfy.sh/alerts", "text"),
        ("https://myhooks.slack.com.example.org/", "json"),
    ],
)
def test_webhook_services_are_detected_by_host(url: str, form: str) -> None:
    assert format_for(url) == form


@pytest.mark.parametrize(
    "words",
    [
        ["ftp://127.0.0.1/"],
        ["file:///etc/hostname"],
        ["http://user:word@127.0.0.1/"],
        ["http://127.0.0.1:x/"],
        ["http://127.0.0.1/a b"],
        ["http://127.0.0.1/", "--header", "no colon"],
        ["http://127.0.0.1/", "--header-file", "/no/such/file"],
        [],
    ],
)
def test_bad_input_is_refused_without_a_traceback(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["alert", "webhook", *words]) == 2
    assert capsys.readouterr().err.startswith("hw: cannot ")


def test_unreadable_records_are_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for text in ("{", "[1]\n"):
        (tmp_path / "records").write_text(text)
        assert main(["alert", "webhook", "http://127.0.0.1/"]) == 2
        assert "cannot read the records" in capsys.readouterr().err


# --- the message


def test_events_about_one_unit_are_one_item_and_one_run_counts_once() -> None:
    gave_up = event("GaveUp", text="main/backup is failed: exit 3, gave up", data={"again_at": None})
    alert = alert_of([event(run=1), event(run=2), gave_up, event(about="main/load", run=7)], "mine", "db1")
    assert [(item.title, item.count, item.run) for item in alert.items] == [
        ("backup will not be restarted: exit 3, gave up", 2, "main/backup#2"),
        ("load failed: exit 3", 1, "main/load#7"),
    ]
    assert alert.subject == "[mine@db1] backup will not be restarted: exit 3, gave up, and 1 more"


def test_a_flood_makes_one_message_of_limited_size() -> None:
    records = [event(about=f"main/unit-{number}-{'x' * 200}") for number in range(500)]
    alert = alert_of(records, "mine", "db1")
    assert len(alert.items) == ITEMS_MAX and alert.more == 500 - ITEMS_MAX
    assert len(alert.subject) == SUBJECT_CHARACTERS_MAX
    assert f"and {alert.more} more" in text_of(alert)
    assert f"and {500 - CHAT_ITEMS_MAX} more" in FORMATS["slack"].encode(alert).decode()


@pytest.mark.parametrize(("form", "limit"), [("slack", 28_000), ("teams", 28_000), ("discord", 2_000), ("text", 4_096)])
@pytest.mark.parametrize("character", ["x", "磁", "😀", "&", "`"])
def test_chat_messages_fit_their_limit_and_count_omitted_units(form: str, limit: int, character: str) -> None:
    records = [{**event(about=f"main/unit-{number}"), "output": [character * 1000] * 20} for number in range(30)]
    body = FORMATS[form].encode(alert_of(records, "mine", "db1"))
    shown = body.count(b"hw why")
    assert len(body) <= limit and shown > 0
    assert f"and {30 - shown} more" in body.decode()


def test_webhooks_support_discord_and_text_formats(http: HttpServer, tmp_path: Path) -> None:
    (tmp_path / "records").write_text(json.dumps({**event(), "output": ["````` @everyone"]}))
    assert main(["alert", "webhook", http.url, "--format", "discord"]) == 0
    assert main(["alert", "webhook", http.url, "--format", "text"]) == 0
    discord, text = http.posts
    assert discord.body["content"].count("```") == 2 and discord.body["allowed_mentions"] == {"parse": []}
    assert text.body.startswith("backup failed: exit 3\n")


def test_records_of_user_topics_are_redacted(mails: MailServer, tmp_path: Path) -> None:
    (tmp_path / "home/secrets").mkdir()
    (tmp_path / "home/secrets/db").write_text("open sesame")
    (tmp_path / "records").write_text(json.dumps({"topic": "errors", "value": {"name": "open sesame"}}))
    assert mail(mails) == 0
    assert '{"name":"‹redacted›"}' in mails.mails[0].message.get_content()


def test_output_cannot_add_headers_or_control_characters() -> None:
    hostile = {**event(text="main/backup#1 ended: a\r\nBcc: x@example.org"), "output": ["\x1b[31mred\x1b[0m\x07"]}
    alert = alert_of([hostile], "mine", "db1")
    assert "\n" not in alert.subject and "\r" not in alert.subject
    assert alert.items[0].output == ["red"]


def test_topic_file_and_missing_data_triggers_produce_a_message() -> None:
    reading = {"topic": "readings", "time": 1e15, "value": {"level": 9}}
    assert "Unix time 1000000000000000" in text_of(alert_of([reading], "mine", "db1"))
    assert alert_of([reading], "mine", "db1").items[0].output == ['{"level":9}']
    assert alert_of([{"file": "/in/a.csv", "time": 1.0}], "mine", "db1").items[0].output == ["/in/a.csv"]
    assert [item.title for item in without_records("main/silence", [])] == ["no data arrived for silence"]
    assert [item.title for item in without_records("main/alert", ["main/load#5"])] == ["load#5 has ended"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_url_and_header_files_tolerate_editor_formatting(tmp_path: Path, encoding: str) -> None:
    url, headers = tmp_path / "url", tmp_path / "headers"
    with http_server() as server:
        url.write_text(f"{server.url} \r\n \r\n", encoding)
        headers.write_text("X-Team: ops\r\n", encoding)
        assert main(["alert", "webhook", "--test", "--url-file", str(url), "--header-file", str(headers)]) == 0
        assert len(server.posts) == 1
