"""A file without `version`: a rule on a ratio, and the day of a record."""

import json
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

from headworks.streams.address import read
from headworks.streams.client.connect import connect
from headworks.streams.log.record_batch import Record
from support.cli import Site, site
from support.waiting import wait_for

PLATFORM = """\
platform: plant
zone: Europe/Berlin
topics: {parts: {}, daily: {retention: forever}}
stages:
  archive: {from: daily, to: "parquet:archive/?every=1s"}
alerts:
  rules:
    scrap: {topic: parts, when: scrap / total > 0.05 and total // 3 = 33}
"""
PARTS = '{"scrap":20,"total":100}'
DAYS = {"2025-12-31": 24, "2026-01-01": 30, "2026-01-20": 41}
MONTHS = "select date_trunc('month', time)::date, sum(m3) from %s group by 1 order by 1"


def csv_rows(here: Site, sql: str, *options: str) -> list[str]:
    return here.hw("query", sql, "--csv", *options).good().out.splitlines()[1:]


def test_a_division_keeps_its_remainder_and_commands_use_the_zone() -> None:
    with site() as here:
        file = here.folder / "platform.yaml"
        file.write_text(PLATFORM)
        here.hw("up", str(here.folder), "--wait").good()
        with connect(str(read(here.home))) as client:
            times_ms = [round(datetime.fromisoformat(f"{day}T00:00+01").timestamp() * 1000) for day in DAYS]
            values = [json.dumps({"m3": m3}).encode() for m3 in DAYS.values()]
            records = [Record(b"k", value, (), time_ms) for value, time_ms in zip(values, times_ms, strict=True)]
            client.producer().append("daily", records, 0)
        here.hw("topic", "produce", "parts", PARTS).good()
        wait_for(lambda: "1 rule violation" in here.hw("status").out, "the alarm")
        assert not here.hw("status", "--json").json["stage_advice"]
        wait_for(lambda: csv_rows(here, "select count(*) from archive") == ["3"], "the archive")
        assert csv_rows(here, MONTHS % "archive") == ["2025-12-01,24", "2026-01-01,71"]
        one_day = ("--from", "2026-01-20", "--until", "2026-01-21")
        assert csv_rows(here, "select time, m3 from archive", *one_day) == ["2026-01-20 00:00:00+01,41"]
        assert csv_rows(here, "select m3 from history.daily where time = '2026-01-20'") == ["41"]
        assert here.hw("topic", "tail", "daily", *one_day).good().out.startswith("2026-01-20 00:00:00  0@2")
        raised_at = here.hw("alert", "history", "--json").good().json["episodes"][0]["since_at"]
        for variable, zone in (("", "Europe/Berlin"), ("Asia/Tokyo", "Asia/Tokyo")):
            began = datetime.fromtimestamp(raised_at, ZoneInfo(zone))
            history = here.hw(
                "alert", "history", "--until", f"{began + timedelta(minutes=1):%F %T}", env={"TZ": variable}
            )
            assert f"{began:%T}" in history.good().out

        here.hw("down").good()
        assert csv_rows(here, "select to_timestamp(0)") == ["1970-01-01 01:00:00+01"]
