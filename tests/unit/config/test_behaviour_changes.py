"""Each row of the table of changes selects an affected configuration, and not a similar unaffected one."""

from pathlib import Path

import pytest

from headworks.config import Checks
from headworks.config.behaviour.table import CHANGES, BehaviourChange
from headworks.config.deployed_app import PlatformContext, load_app
from headworks.model.specs import PlatformSpec
from support.config import loaded_from

SCHEMA = '{"type": "object", "version": "2.0"}'
KAFKA = "engines: {streams: 'kafka://k:9092'}\n"
CAPTURE = "'postgresql://u@db/a?table=t&capture=changes'"
SECRET_USER = 'services: {a: {command: [sleep, "9"], env: {TOKEN: "${secret:token}"}}}'
LISTED = "fields: {v: coil 0}, to: out, from: 'modbus://*', hosts: [plc]"
MODBUS = "fields: {v: holding 0 uint16}, to: out, from: 'modbus://plc?every=1s%s'"
TABLE = "from: raw, to: 'sqlite:a.db?table=t'"
POST = "from: raw, to: 'https://example.org/a%s'"
MQTT = "from: 'mqtt://hub/a', to: out"
PYTHON_SERVICE = "services: {subject: {command: [%s, simulator.py]}}"
SLEEP = "command: [sleep, '1']"


def stage(keys: str) -> str:
    return f"stages: {{subject: {{{keys}}}}}"


def query(sql: str, keys: str = "") -> str:
    return stage(f'from: raw, to: out, sql: "{sql}", {keys}')


def service(keys: str = "") -> str:
    return f"services: {{subject: {{{SLEEP}, {keys}}}}}"


def rule(keys: str) -> str:
    return f"alerts: {{rules: {{subject: {{topic: raw, {keys}}}}}}}"


def replica(source: str = CAPTURE, options: str = "", sql: str = "select * from records where a > 1") -> str:
    subject = f"{{from: changes, sql: {sql}, to: 'sqlite:a.db?table=t&upsert=id{options}'}}"
    return f"stages: {{source: {{from: {source}, to: changes}}, subject: {subject}}}"


def refusing_topic(violation: str) -> str:
    topics = f"topics: {{raw: {{}}, out: {{schema: {{file: a.json, violation: {violation}}}}}}}\n"
    return KAFKA + topics + stage("from: raw, to: out")


def converter(sql: str) -> str:
    return f"topics: {{subject: {{schema: {{file: a.json, convert: {{'1.0': '{sql}'}}}}}}}}"


COPY = stage("from: raw, to: out")
VOLUME = "volumes: {frames: {%s}}\n" + service("env: {FRAMES: '${volume:frames}'}")
# A phrase of the row's text, an affected configuration and an unaffected one.
LABELLED = f'{MQTT}, sql: "select * from records where level > %s"'
REPORT = "reports: {r: {topic: raw, hold: 5m, measures: {m: {%s: v}}}}"
CASES = [
    ("raises its own alert", stage(LISTED), stage(MQTT)),
    ("learned interval", stage(MQTT), stage(LISTED)),
    ("value_time", stage(TABLE), stage(f"{TABLE}, fields: {{time: time}}")),
    ("21.50", query("select value as watts from records"), query("select a from records")),
    ("`unknown`", query("select 2 * a as b from records"), query("select * from records")),
    (
        "without an offset",
        query("select at as time from records", "zone: Europe/Berlin"),
        query("select at as time from records"),
    ),
    ("every=0s", stage(MQTT), stage("from: 'mqtt://hub/a', to: 'out?every=0s'")),
    ("retry=303,409", stage(POST % ""), stage(POST % "#retry=303,409")),
    ("`rejections`", stage(POST % ""), stage(POST % "#rejections=50")),
    (
        "next=none",
        stage("from: 'https://example.org/a#every=1m', to: out"),
        stage("from: 'https://example.org/a#every=1m&next=none', to: out"),
    ),
    ("http.query", stage("from: 'webhook:/a', to: out, listen: {http: 'tcp://127.0.0.1:8417'}"), COPY),
    (
        "accept=stopped",
        stage("from: 's7://plc', fields: {a: M0.0}, to: out"),
        stage("from: 's7://plc?accept=stopped', fields: {a: M0.0}, to: out"),
    ),
    ("`local_port`", stage("from: 'bacnet://ahu', fields: {a: AI1}, to: out"), stage(MQTT)),
    ("gap=0", stage(MODBUS % ""), stage(MODBUS % "&gap=0")),
    ("repeated after a lost connection", stage(MQTT), COPY),
    ("own_process", COPY, stage("from: raw, to: out, own_process: true")),
    ("dead letters in Kafka", refusing_topic("refuse"), refusing_topic("dead-letter")),
    ("`retention`", "topics: {subject: {}}", "topics: {subject: {retention: 7d}}"),
    ("catch-up", service("trigger: {cron: '0 3 * * *'}"), service()),
    ("another user", service("user: nobody"), service()),
    ("`expire`", VOLUME % "expire: 1d", VOLUME % ""),
    ("buffers responses", service("proxy: {listen: 8000}, env: {P: $PORT}"), service()),
    ("published service", service("publish: {port: 8000, name: a.example.com}"), service("publish: {port: 8000}")),
    ("VOLUME", "services: {subject: {image: nginx}}", service()),
    ("denied a process", service("limits: {pids: 10}"), service("limits: {memory: 64MiB}")),
    ("`hw service exec`", "services: {subject: {use: redis}}", service()),
    ("backup: false", service("data: true"), service("data: {backup: false}")),
    ("`08`", query("select * from records where hour < 17"), query("select 'a < b' as c from records")),
    ("`08`", rule("when: a > 1"), rule("silent_for: 1m")),
    ("older than the newest", rule("when: a > 1"), rule("silent_for: 1m")),
    ("stopped rule", rule("silent_for: 1m"), COPY),
    (
        "finds no row",
        query("select a from records join parts using (id)", "lookup: {parts: 'sqlite:a.db?table=p'}"),
        query("select a from records"),
    ),
    ("primary key", replica(), replica(source="raw")),
    ("truncate=false", replica(), replica(options="&truncate=false")),
    ("truncate=false", replica(), replica(sql="select * from records")),
    ("source's column types", replica(), replica(source="raw")),
    ("gzip", stage(MQTT), stage("from: 'mqtt://hub/a', to: 'out?compression=none'")),
    ("missed input", stage(MODBUS % ""), COPY),
    ("no alert of its own", COPY, service()),
    ("backup.exclude", "backup: {to: /srv/backups}", service()),
    ("`alerts.to`", service(), service() + "\nalerts: {to: 'https://example.org/a'}"),
    ("`waves`", "app: shop\n" + service("node: any"), "app: shop\n" + service()),
    ("PID 1", service(), ""),
    ("headworks.unit", "services: {subject: {command: [/usr/bin/python3.9, a.py]}}", service()),
    ("reinstall the plugin", stage("from: raw, to: out, plugin: scale"), COPY),
    ("comparison that raised it", rule("when: a > 1"), rule("silent_for: 1m")),
    ("its own acknowledgement", rule("silent_for: 1m"), COPY),
    ("frozen", rule("when: a > 1"), rule("silent_for: 1m")),
    ("server's limits", stage("from: 'opc.tcp://plc?subtree=i=85', to: out"), stage(MQTT)),
    ("off by over a minute", stage(f"{MQTT}, fields: {{time: time}}"), stage(MQTT)),
    ("off by over a minute", stage(f"{MQTT}, format: influx"), stage(f"{MQTT}, format: json")),
    ("a recompute reads the archive", stage("from: raw, to: 'parquet:archive/'"), stage(TABLE)),
    ("FIELD_text", stage("from: raw, to: 'parquet:archive/'"), stage(TABLE)),
    ("one incident", "alerts: {to: 'apprise:${secret:pager}'}", service()),
    ("hw topic redrive", stage("from: raw, to: 'parquet:archive/'"), stage(TABLE)),
    ("3.5", query("select a / b as c from records"), query("select a // b as c, 'm/s' as unit from records")),
    ("3.5", query("${file:a.sql}"), query("select a from records /* not a/b */")),
    ("3.5", rule("when: scrap / total > 0.05"), rule("when: scrap > 5, message: '{scrap} / h'")),
    ("3.5", rule("when: a > 5, until: a / b < 1"), rule("when: a > 5, until: a < 1")),
    ("3.5", converter("select wh / 1000 as kwh from records"), converter("select wh as kwh from records")),
    ("each guess", query("select counter_delta(n) as n from records"), query("select n from records")),
    (
        "`time_weighted_avg`",
        query("select time_weighted_avg(n, time) as n from records", "window: 1h"),
        query("select avg(n) as n from records", "window: 1h"),
    ),
    ("`#N/A`", stage(LISTED), stage(MODBUS % "")),
    ("`Multiplier`", stage(LISTED), stage(MODBUS % "")),
    ("`--from`", "zone: Europe/Berlin", service("zone: Europe/Berlin")),
    ("a release is rolled back", f"app: a\n{stage(MQTT)}", stage(MQTT)),
    ("a missing secret", f"app: a\n{SECRET_USER}", SECRET_USER),
    ("a label is quoted", stage(LABELLED % "${label:high}"), stage(LABELLED % "3")),
    ("cannot be applied", service(), None),  # it affects every file
    ("an import of old rows", rule("when: a > 1"), rule("silent_for: 1m")),
    ("instead of status 124", f"app: a\n{stage(MQTT)}", stage(MQTT)),
    ("judges the current value", rule("when: a > 1"), COPY),
    ("a retained message is stale", stage(MQTT), stage(LISTED)),
    ("was not collecting", REPORT % "mean", COPY),
    ("in any spelling, text", REPORT % "mean", COPY),
    ("with its pace", REPORT % "increase", REPORT % "mean"),
    ("the last state", stage("from: raw, to: 'parquet:a/?retention=9d'"), stage("from: raw, to: 'parquet:a/'")),
    ("at its first start", service("upgrade: {smoke: [{exec: [sh, t.sh]}]}"), service()),
    ("records again", f"app: a\n{stage(MQTT)}", stage(MQTT)),
    ("also produce the events", stage(LISTED), f"version: 2\n{stage(LISTED)}"),
    ("Python 3.15", stage("from: raw, to: out, plugin: scale"), COPY),
    ("Python 3.15", PYTHON_SERVICE % "python", PYTHON_SERVICE % ".venv/bin/python"),
    ("read as UTF-8", stage("from: 'file:a.csv', to: out"), stage("from: 'file:a.csv?encoding=utf-16', to: out")),
    ("read as UTF-8", query("select a from records join parts using (id)", "lookup: {parts: 'csv:a.csv'}"), COPY),
    ("asyncua 3", PYTHON_SERVICE % "python", PYTHON_SERVICE % "python3"),
    ("asyncua 3", PYTHON_SERVICE % "python", f"backup: {{to: /srv/backups}}\nservices: {{a: {{use: redis}}}}\n{COPY}"),
]
ROWS = [change for changes in CHANGES.values() for change in changes]


def row_with(phrase: str) -> BehaviourChange:
    (change,) = [change for change in ROWS if phrase in change.text]
    return change


def spec_of(home: Path, text: str) -> PlatformSpec:
    if text.startswith("app:"):
        (home / "app.yaml").write_text(text)
        return load_app(home, PlatformContext(PlatformSpec("p", {}), str(home), True), Checks()).spec
    (home / "a.json").write_text(SCHEMA)
    (home / "a.sql").write_text("select a from records")
    topics = "" if "topics:" in text else "topics: {raw: {retention: 1d}}\n"
    return loaded_from(home, f"platform: p\n{topics}{text}").spec


@pytest.mark.parametrize(("phrase", "affected", "unaffected"), CASES, ids=[case[0] for case in CASES])
def test_a_change_selects_only_affected_units(
    tmp_path: Path, phrase: str, affected: str, unaffected: str | None
) -> None:
    select = row_with(phrase).affected
    (subject,) = select(spec_of(tmp_path, affected))
    assert subject.endswith("subject") or subject in ("the platform", "main/backup")
    if unaffected is not None:
        assert select(spec_of(tmp_path, unaffected)) == []


def test_every_change_has_a_case() -> None:
    assert {row_with(phrase) for phrase, *_ in CASES} == set(ROWS)


def test_only_better_defaults_describe_the_former_behaviour() -> None:
    assert [change.area for change in ROWS if bool(change.before) != (change.edition > 1)] == []
