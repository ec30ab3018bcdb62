"""The summary of a report, in its workbook and its mail."""

import io
import json
import re
import zipfile
from xml.etree import ElementTree

from headworks.foundation.redact import Redactor
from headworks.historian.reports.display import TextTable, percent_text
from headworks.historian.reports.documents import file_content
from headworks.historian.reports.running import finished
from headworks.historian.reports.sending import letter_of, message_of
from headworks.historian.reports.serving import response_body
from headworks.historian.reports.summary import GROUPS_MAX, Value, summary_of
from headworks.model.specs import ConsoleSpec, PlatformSpec
from headworks.notifications.webhook import FORMATS
from support.reports import DAY, HOUR, computed, local, measure, report_of

FEBRUARY, MARCH, APRIL = (local(f"2026-0{month}-01") for month in (2, 3, 4))
HOSTILE = '=1+1<b>&"'
KWH = measure("integral", "kw", name="kwh", unit="kWh")
SHEET = "{http://schemas.openxmlformats.org/spreadsheetml/2006/main}"


def summarized(history, *measures, start_ms=MARCH, end_ms=APRIL, now_ms=None, **settings):
    return computed(history, report_of(*measures, **settings), start_ms, end_ms, now_ms=now_ms, with_overviews=True)


def test_only_no_coverage_is_shown_as_zero():
    assert list(map(percent_text, (0, 0.0004, 0.001, 0.9999, 1))) == ["0 %", "<0.1 %", "0.1 %", "99.9 %", "100 %"]


def texts(section):
    return [
        [cell.text + "*" * cell.is_doubtful if isinstance(cell, Value) else cell for cell in row]
        for row in section.rows
    ]


def parts_of(workbook):
    with zipfile.ZipFile(io.BytesIO(workbook)) as archive:
        return {name: archive.read(name).decode() for name in archive.namelist()}


def test_the_totals_are_those_of_all_groups_and_are_compared(history):
    history.archive(
        {"key": "a", "time": FEBRUARY, "kw": 10},
        {"key": "b", "time": FEBRUARY, "kw": 0},
        {"key": "a", "time": MARCH + DAY, "kw": 0},
        {"key": "b", "time": MARCH + DAY, "kw": 20},
    )
    mean = measure("mean", "kw", name="mean_load", unit="kW")
    rate = measure("formula", "kwh / mean_load", name="hours", title="Hours at that load")
    summary = summary_of(summarized(history, KWH, mean, rate))
    assert summary.subtitle == "March 2026 (Europe/Berlin), compared with February 2026"
    assert texts(summary.totals) == [
        ["kWh", "14,620", "6,720", "+7,900", "+117.6 %", "100 %"],
        ["Mean load (kW)", "9.838", "5.000", "+4.838", "-", "100 %"],
        ["Hours at that load", "1,486", "1,344", "+142", "+10.6 %", "100 %"],
    ]
    groups, days = summary.details
    assert [row[:3] for row in texts(groups)] == [
        ["a", "240", "-96.4 %"],
        ["b", "14,380", "-"],
        ["All", "14,620", "+117.6 %"],
    ]
    assert texts(days)[28][:2] == ["Sun 2026-03-29", "460"]
    (_, march), (_, february) = summary.chart.series
    assert (len(march), february[27].number, february[28].number, summary.notes) == (31, 240, None, [])


def test_a_running_range_and_its_short_periods(history):
    history.archive({"key": "a", "time": FEBRUARY, "kw": 1})
    now_ms = MARCH + 9 * DAY + 6 * HOUR
    summary = summary_of(summarized(history, KWH, per="15m", end_ms=now_ms + 1, now_ms=now_ms + 60_000))
    assert summary.chart.title == "kWh per day" and summary.chart.series[0][1][-1].text == "6.02"
    summary = summary_of(summarized(history, KWH, per="month", now_ms=now_ms))
    assert summary.subtitle.endswith("compared with 2026-02-01 00:00 to 2026-02-10 06:00")
    assert texts(summary.totals)[0][1:5] == ["222", "222", "+0", "+0.0 %"]


def test_many_groups_and_no_earlier_readings(history):
    history.archive(*({"key": f"m{number}", "time": MARCH, "kw": number} for number in range(300)))
    summary = summary_of(summarized(history, KWH, per="month"))
    (groups,) = summary.details
    assert summary.subtitle == "March 2026 (Europe/Berlin)" and groups.title.endswith(f"{GROUPS_MAX} highest of 300")
    assert (groups.rows[0][0], groups.rows[-1][1].number) == ("m299", 743 * sum(range(300)))


def test_a_guess_is_marked_in_every_outlet(history):
    counts = (5000, 5100, 3, 103)
    history.archive(*({"key": HOSTILE, "time": MARCH + day * DAY, "n": n} for day, n in enumerate(counts)))
    report = summarized(history, measure("increase", "n", 86_400.0), end_ms=MARCH + 3 * DAY)
    assert [row[2] for row in TextTable(report.result.cells, report.calendar).rows()] == ["100 ", "3*", "100 "]
    view = json.loads(finished(response_body(report, "view", Redactor([]))))
    assert [row.get("$guessed") for row in view["rows"]] == [None, ["increase"], None]
    letter = letter_of(report)
    assert "203*" in letter.text and "203*" in letter.html and f"Reset of {HOSTILE} at" in letter.text
    assert "1<b>" not in letter.html and not re.search(r"src=|href=|url\(|<svg|<style|<script", letter.html)
    rows = ElementTree.fromstring(parts_of(finished(file_content(report, "xlsx")))["xl/worksheets/sheet1.xml"])
    usual, guessed, later = (row[3].get("s") for row in rows.findall(f".//{SHEET}row")[1:])
    assert usual == later != guessed


def test_the_workbook_opens_on_the_summary_and_keeps_its_sheets(history):
    history.archive(*({"key": key, "time": FEBRUARY, "kw": 1} for key in (HOSTILE, "hunter2-secret")))
    report = summarized(history, measure("integral", "kw", name="kwh", unit="kWh", title="Energy"), per="month")
    parts = parts_of(finished(response_body(report, "xlsx", Redactor(["hunter2-secret"]))))
    assert re.findall(r'<sheet name="(\w+)"', parts["xl/workbook.xml"]) == [
        *("Report", "Totals", "About", "Summary", "Chart")
    ]
    assert 'activeTab="3"' in parts["xl/workbook.xml"] and "xl/charts/chart1.xml" in parts
    sheets = [parts[f"xl/worksheets/sheet{number}.xml"] for number in range(1, 6)]
    assert all('fitToPage="1"' in sheet for sheet in sheets[:4]) and not any("<f>" in sheet for sheet in sheets)
    header = ElementTree.fromstring(sheets[0]).find(f".//{SHEET}row")
    assert list(header.itertext()) == ["time", "until", "key", "kwh (kWh)", "coverage", "notes"]
    assert "Energy (kWh)" in sheets[3] and not any("hunter2" in part for part in parts.values())


def test_reports_with_sql_or_without_rows_have_a_summary(history):
    history.archive({"key": "a", "time": MARCH, "kw": 1})
    report = summarized(history, KWH, sql="select time, kwh - 23.5 as excess, 1 / 0 as odd from cells")
    assert summary_of(report).chart.title == "Excess" and "-0.5" in letter_of(report).html
    empty = summarized(history, KWH, patterns=("nobody-*",))
    assert "no matching readings" in letter_of(empty).text
    assert all(finished(file_content(item, "xlsx")) for item in (report, empty))


def test_a_chat_gets_whole_tables_as_far_as_they_fit(history):
    history.archive(*({"key": f"meter-{number:02}", "time": MARCH, "kw": number} for number in range(40)))
    platform = PlatformSpec("plant", {}, console=ConsoleSpec(url="https://plant.example/"))
    message = message_of(platform, summarized(history, KWH))
    slack, discord = (FORMATS[name].encode(message).decode() for name in ("slack", "discord"))
    assert "579,540" in slack and "meter-01" in slack and "meter-39" in slack
    assert len(discord) <= 2000 and "579,540" in discord and ("meter-01" in discord) == ("meter-39" in discord)
    assert "https://plant.example/#/reports/" in discord
