"""A report reads the archive and the topic, and every outlet has the same cells."""

import csv
import io
import re
import zipfile
from datetime import UTC, datetime, timedelta
from email import message_from_bytes, policy
from xml.etree import ElementTree

import pytest
from aiosmtpd.controller import Controller

from headworks.client import Client
from headworks.errors import Denied
from headworks.historian.queries import engine
from headworks.historian.queries.scan import Scan
from headworks.historian.queries.tables import TableCatalog
from headworks.roles import check_topic
from support.cli import site
from support.ports import free_port
from support.receivers import http_server
from support.waiting import wait_for

PLATFORM = """
zone: Europe/Berlin
topics: {readings: {retention: forever}}
stages: {archive: {from: readings, to: "parquet:archive/"}}
alerts: {to: ["smtp://127.0.0.1:%(mail)d?to=ops@example.org", "%(chat)s"]}
reports:
  energy:
    topic: readings
    keys: csv:meters.csv
    by: hall
    hold: 2d
    measures: {kwh: {increase: kwh, unit: kWh}}
    to: "smtp://127.0.0.1:%(mail)d?to=a@example.org,b@example.org"
  used: {topic: readings, keys: "utility*", measures: {kwh: {sum: used}}}
  compared:
    topic: readings
    keys: m1
    hold: 2d
    measures: {kwh: {increase: kwh}, before: {previous: kwh}, change: {formula: kwh - before}}
  daily: {topic: readings, keys: m1, hold: 2d, send: true, measures: {kwh: {increase: kwh}}}
  young: {topic: readings, keys: m1, per: month, period: 3660d, measures: {kwh: {increase: kwh}}}
  chatter: {topic: logs, hold: forever, measures: {lines: {count: key}}}
tasks:
  monthly: {command: [hw, report, energy, --last, month, --send], trigger: {cron: 0 7 1 * *}}
"""
FORMULA = "=SUM(1;2) <b>"
RANGE = "--from", "2026-03-28T00:00+01:00", "--until", "2026-03-31T00:00+02:00"
SHEET = {"s": "http://schemas.openxmlformats.org/spreadsheetml/2006/main"}


class Mailbox(list):
    async def handle_DATA(self, _server, _session, envelope):
        self.append((envelope.rcpt_tos, message_from_bytes(envelope.content, policy=policy.default)))
        return "250 OK"


@pytest.fixture(scope="module")
def plant():
    """Two meters use 1 kWh an hour. The second dies on 29 March, and the last reading is still in the topic."""
    server = Controller(Mailbox(), hostname="127.0.0.1", port=free_port())
    server.start()
    try:
        with http_server() as chat, site() as here:
            (here.folder / "meters.csv").write_text(f'meter,hall\nm1,"{FORMULA}"\nm2,"{FORMULA}"\n')
            here.up(PLATFORM % {"mail": server.port, "chat": chat.url})
            start = datetime(2026, 2, 28, 23, tzinfo=UTC)
            rows = [
                f"{start + timedelta(hours=hour):%FT%TZ},{key},{5000 + hour}\n"
                for key, hours in (("m1", 29 * 24), ("m2", 28 * 24 + 1))
                for hour in range(hours)
            ]
            (here.folder / "old.csv").write_text("".join(["time,key,kwh\n", *rows]))
            here.hw("topic", "load", "readings", "old.csv", "--yes").good()
            (here.folder / "new.csv").write_text(f"time,key,kwh\n2026-03-31T22:00:00Z,m1,{5000 + 31 * 24 - 1}\n")
            options = "--csv", "new.csv", "--key-column", "key", "--field", "time=time", "--field", "kwh=kwh"
            here.hw("topic", "produce", "readings", *options).good()
            yield here, server.handler, chat
    finally:
        server.stop()


def sheet_rows(workbook, number=1):
    """Numbers are floats, and strings are text; a formula would have the element `f`."""
    root = ElementTree.fromstring(zipfile.ZipFile(io.BytesIO(workbook)).read(f"xl/worksheets/sheet{number}.xml"))
    assert not root.findall(".//s:f", SHEET)
    return [
        ["".join(cell.itertext()) if cell.get("t") else float(cell[0].text) for cell in row if len(cell)]
        for row in root.iterfind(".//s:row", SHEET)
    ]


def test_every_outlet_has_the_same_cells(plant):
    here = plant[0]
    expected = [(48, 1), (23, 0.5), (24, 0.5)]
    document = here.hw("report", "energy", *RANGE, "--json").good().json
    assert [(row["kwh"], row["coverage"]) for row in document["rows"]] == expected
    assert (document["rows"][1]["until"], document["totals"][0]["kwh"]) == ("2026-03-30T00:00:00+02:00", 95)
    shown = here.hw("report", "energy", *RANGE).good()
    assert "23*" in shown.out and "data missing from m2" in shown.out and "2 of 3 rows" in shown.err
    rows = list(csv.DictReader(here.hw("report", "energy", *RANGE, "--csv").good().out.splitlines()))
    assert [(int(row["kwh"]), float(row["coverage"])) for row in rows] == expected
    assert (rows[0]["time"], rows[0]["hall"]) == ("2026-03-28 00:00:00", f"'{FORMULA}")
    here.hw("report", "energy", *RANGE, "--file", "energy.xlsx").good()
    header, *rows = sheet_rows((here.folder / "energy.xlsx").read_bytes())
    assert header[3] == "kwh (kWh)" and rows[0][:3] == [46109, 46110, FORMULA]  # days since 1899-12-30
    assert [tuple(row[3:5]) for row in rows] == expected
    queried = here.hw("query", "select kwh, coverage from reports.energy", *RANGE, "--json").good().json
    assert [tuple(row.values()) for row in queried["rows"]] == expected and "2 of 3 rows" in queried["warnings"][0]


def test_a_query_compares_with_a_period_before_its_range(plant):
    statement = "select before, change from reports.compared where time = '2026-03-29 00:00+01'"
    assert plant[0].hw("query", statement, *RANGE, "--json").good().json["rows"] == [{"before": 24, "change": -1}]


def test_a_load_keeps_outages_and_records_its_interval(plant):
    here = plant[0]
    rows = [("06:00", "10,192"), ("12:00", "999,0"), ("18:00", "I/O Timeout,192"), ("00:00", "20,192")]
    lines = (f"2026-01-0{5 + (at == '00:00')} {at},{cells}\n" for at, cells in rows)
    (here.folder / "utility.csv").write_text("".join(["time,used,status\n", *lines]))
    options = "--key", "utility", "--field", "used=used", "--quality-column", "status", "--good", "192"
    totals = "--interval", "6h", "--stamped", "end"
    shown = here.hw("topic", "load", "readings", "utility.csv", *options, *totals, "--yes").good().out
    assert "invalid readings: 2 rows" in shown and "interval: 6h for 1 key" in shown
    (row,) = here.hw("report", "used", "--from", "2026-01-05", "--until", "2026-01-06", "--json").good().json["rows"]
    assert (row["kwh"], row["coverage"], row["notes"]) == (30, 0.5, "")


def mails_about(mailbox, subject):
    return [(recipients, mail) for recipients, mail in mailbox if mail["Subject"].startswith(subject)]


def test_each_period_is_sent_where_the_alerts_go(plant):
    here, mailbox, chat = plant
    here.hw("backfill", "report-daily", "2026-03-30T00:00+02:00", "2026-03-30T12:00+02:00").good()
    subject = "daily: 2026-03-29"
    (post,) = wait_for(lambda: [post for post in chat.posts if post.body["subject"] == subject], "the chat message")
    ((recipients, mail),) = mails_about(mailbox, subject)
    assert recipients == ["ops@example.org"] and len(list(mail.iter_attachments())) == 1
    for text in (post.body["text"], mail.get_body(["plain"]).get_content()):
        assert re.search(r"Kwh +23 +24", text), text


def test_the_default_range_begins_with_the_history(plant):
    rows = plant[0].hw("report", "young", "--json").good().json["rows"]
    assert rows[0]["time"] in ("2026-01-01T00:00:00+01:00", "2026-03-01T00:00:00+01:00")  # a load adds January


def test_a_task_mails_the_month_before_its_scheduled_time(plant):
    here, mailbox, _ = plant
    here.hw("backfill", "monthly", "2026-03-31", "2026-04-02").good()
    ((recipients, mail),) = wait_for(lambda: mails_about(mailbox, "energy"), "the mail")
    assert recipients == ["a@example.org", "b@example.org"]
    assert mail["Subject"] == "energy: 2026-03-01 to 2026-03-31 (with warnings)"
    assert "1,415*" in mail.get_body(["plain"]).get_content()
    assert "&lt;b&gt;" in mail.get_body(["html"]).get_content()
    (attachment,) = mail.iter_attachments()
    assert attachment.get_filename() == "energy-2026-03-01.xlsx" and len(sheet_rows(attachment.get_content())) == 32
    assert sheet_rows(attachment.get_content(), 2)[1][3] == 743 + 672


def test_a_guard_judges_a_report_by_its_topic(plant, tmp_path):
    catalog = TableCatalog(lambda: Client(plant[0].home), print, tmp_path, Scan())
    with pytest.raises(Denied, match="topic logs"):
        engine.run("from reports.chatter", catalog, "256MB", print, guard=check_topic)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["enrgy"], "did you mean `energy`"),
        (["energy", "--per", "shift"], "has no shifts"),
        (["energy", "--per", "1m", "--from", "2020-01-01"], "more than 200,000 periods"),
        (["energy", "--from", "2099-01-01", "--until", "2099-02-01"], "cannot"),
        (["energy", "--last", "month", "--from", "1d"], "cannot combine"),
        (["energy", "--file", "missing/energy.csv"], "cannot write"),
    ],
)
def test_an_invalid_request_is_refused(plant, arguments, reason):
    done = plant[0].hw("report", *arguments)
    assert done.code and reason in done.err and not done.out
