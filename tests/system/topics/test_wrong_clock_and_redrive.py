"""A device with a slow clock raises its alarm, but old records raise none. A redrive adds no rows to the history."""

import json
from datetime import UTC, datetime, timedelta

import pyarrow.parquet as pq
from asyncua import ua

from support.cli import site
from support.opcua import NAMESPACE, add_variable, opcua_server
from support.ports import free_port
from support.waiting import wait_for

PLANT = """
topics: {{plc: {{}}}}
stages:
  plc: {{from: "opc.tcp://127.0.0.1:{port}?namespace={namespace}&every=100ms", fields: {{trip: s=Trip}}, to: plc}}
  archive: {{from: plc, to: "parquet:archive/"}}
  picky: {{from: plc, sql: "select iif(value = 1, json('{{'), value) as value from records", to: out}}
alerts:
  rules:
    tripped: {{topic: plc, when: value > 0}}
"""


def test_a_slow_clock_raises_the_alarm_and_a_redrive_adds_no_rows() -> None:
    def write(value: int, behind: timedelta) -> None:
        node.write_data_value(ua.DataValue(ua.Variant.from_python(value), SourceTimestamp=datetime.now(UTC) - behind))

    def status() -> str:
        return " ".join(here.hw("status").out.split())

    with opcua_server(port := free_port()) as server, site() as here:
        node = add_variable(server.nodes.objects, "ns=2;s=Trip", "Trip", 0)
        here.up(PLANT.format(port=port, namespace=NAMESPACE))
        wait_for(lambda: here.hw("topic", "tail", "plc", "--raw").out, "the first value")
        write(1, timedelta(minutes=10))
        wait_for(lambda: "trip: value is 1, above 0" in status(), "the alarm")
        wait_for(lambda: "plc warns: the clock of 'trip' is 10 min behind" in status(), "the offset")

        wait_for(lambda: "1 record sent back" in here.hw("topic", "redrive", "plc").err, "the dead letter")
        rows = here.hw("query", "select value from history.plc where value >= 0 order by value", "--csv").good().out
        assert [float(cell) for cell in rows.split()[1:]] == [0, 1]

        write(0, timedelta())
        wait_for(lambda: "plc warns" not in status(), "the end of the warning")


TANKS = """
topics: {raw: {}, levels: {}}
stages:
  timed: {from: raw, to: levels, fields: {time: ts, level: level}}
alerts:
  after: 0s
  rules:
    high: {topic: levels, when: level > 3}
"""


def test_an_import_and_a_delayed_sample_raise_no_alarm_but_a_clock_that_was_set_back_does() -> None:
    def stamp(**ago: float) -> str:
        return (datetime.now(UTC) - timedelta(**ago)).isoformat()

    def send(key: str, level: int, **ago: float) -> None:
        here.hw("topic", "produce", "raw", "-k", key, json.dumps({"ts": stamp(**ago), "level": level})).good()

    def alarms() -> list[str]:
        return [alert["key"] for alert in here.hw("alert", "ls", "--json").good().json["alerts"] if alert["rule"]]

    with site() as here:
        here.up(TANKS)
        send("delayed", 1, minutes=15)
        for key in ("direct", "staged", "delayed", "set-back"):
            send(key, 1)
        wait_for(lambda: "set-back" in here.hw("topic", "tail", "levels", "--json").out, "the current levels")
        (rows := here.folder / "old.csv").write_text(f"ts,level\n{stamp(days=2)},4\n")
        here.hw("topic", "produce", "levels", "-k", "direct", "--csv", str(rows), "--field", "time=ts").good()
        here.hw("topic", "produce", "raw", "-k", "staged", "--csv", str(rows)).good()
        send("delayed", 4, minutes=4)
        send("set-back", 4, minutes=10)  # last, so any other alarm would be due before it
        assert wait_for(alarms, "the alarm", timeout_s=120) == ["set-back"]
        assert here.hw("topic", "tail", "levels", "--json").out.count("hw-imported") == 2


ARCHIVED = """
topics: {raw: {}, levels: {retention: 1h}}
stages:
  timed: {from: raw, to: levels, fields: {time: at, kw: kw}}
  archive: {from: levels, to: "parquet:archive/?merge=daily&retention=730d"}
"""


def test_a_reading_beyond_the_retention_reaches_the_archive_with_its_own_time() -> None:
    def archived() -> list[tuple[datetime, int]]:
        tables = map(pq.read_table, (here.folder / "archive").rglob("[!._]*.parquet"))
        return [(row["time"], row["kw"]) for table in tables for row in table.to_pylist()]

    taken = datetime.now(UTC).replace(microsecond=0) - timedelta(days=40)
    with site() as here:
        here.up(ARCHIVED)
        here.hw("topic", "produce", "raw", "-k", "meter", json.dumps({"at": taken.isoformat(), "kw": 500})).good()
        query = "query", "select epoch(time)::bigint, kw from history.levels", "--csv"
        wait_for(lambda: here.hw(*query).out.split()[-1:] == [f"{taken.timestamp():.0f},500"], "the reading")
        wait_for(lambda: here.hw("restart", "archive").good() and archived() == [(taken, 500)], "its file")
