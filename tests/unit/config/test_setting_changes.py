"""The secrets, risks and renames of a plan."""

import json
import random
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.cli.plan_output import plan_lines, plan_response
from headworks.cli.text import Display
from headworks.config import Plan, plan
from headworks.config.differences.compare import changed_definition
from headworks.config.differences.limits import Limits
from headworks.config.differences.values import values_of
from headworks.foundation.redact import MARK, Redactor
from headworks.model.cluster.replication import Definition, ReplicaMember
from headworks.model.specs import Stop
from support.config import loaded_from

PIPE = Display(0, None, False, False)
WEB = "services: {web: {command: [sh], %s}}"
RULE = "topics: {t: {}}\nalerts: {rules: {hot: {topic: t, %s}}}"
STAGE = "topics: {t: {}}\nstages: {s: {from: t, to: '%s'}}"


def planned(directory: Path, template: str, old: str, new: str, redactor: Redactor | None = None) -> Plan:
    before, after = (loaded_from(directory, f"platform: p\n{template % value}\n").spec for value in (old, new))
    return plan(before, after, redactor)


@pytest.mark.parametrize(
    "template",
    [
        WEB % "env: {API_TOKEN: %s}",
        WEB % f"env: {{URL: 'postgresql://{'u' * 40}:%s@db/x'}}",
        WEB % "env: {URL: 'postgresql://u:a/b@%s@db/x'}",
        WEB % "env: {URL: 'https://%s@git.example/x'}",
        WEB % "env: {URL: 'https://a.example/x?key=%s'}",
        WEB % "stop: {command: [sh, --password, %s]}",
        WEB % "health: {http: 'http://127.0.0.1:1/', headers: {Authorization: Bearer %s}}",
        WEB % "ready: {exec: [sh, -c, 'PGPASSWORD=%s psql']}",
        STAGE % "https://a.example/in?key=%s",
        "alerts: {to: 'https://ntfy.example/%s'}",
        "alerts: {routes: [{to: 'https://a.example/x'}, {to: 'https://a.example/${secret:a}/%s'}]}",
        "alerts: {heartbeat: 'https://ping.example/%s'}",
        "services: {db: {use: postgresql, settings: {app.secret: %s}}}",
    ],
)
def test_a_changed_secret_is_visible_but_its_values_are_not(template: str, tmp_path: Path) -> None:
    result = planned(tmp_path, template, "zqx-old-value", "zqx-new-value")
    text = "\n".join(plan_lines(result, PIPE))
    assert "zqx" not in text + json.dumps(plan_response(result))
    assert MARK in text and "(changed)" in text


def test_known_secrets_are_hidden_under_any_name(tmp_path: Path) -> None:
    result = planned(tmp_path, WEB % "env: {A: '%s'}", "zqx-value", "${secret:a}", Redactor(["zqx-value"]))
    assert result.changes[0].why == (f"env.A: {MARK} → ${{secret:a}}",)


@pytest.mark.parametrize(
    ("template", "safe", "risky", "risk"),
    [
        ("topics: {t: {retention: %s}}", "forever", "30d", "data"),
        ("topics: {t: {retention: {time: 1d, %s}}}", "", "size: 1GB", "data"),
        ("topics: {t: {retention: forever, compact: %s}}", "false", "true", "data"),
        (RULE % "when: c > 1, severity: %s", "critical", "warning", "protection"),
        (RULE % "when: c > %s", "-5", "75", "protection"),
        (RULE % "when: running and (c > 90 or abs(d) < %s)", "10", "2.5", "protection"),
        (RULE % "when: c not between %s and 9", "2", "1", "protection"),
        (RULE % "when: c > 9, until: c < %s", "5", "8", "protection"),
        (RULE % "when: c > 9, for: %s", "1s", "1m", "protection"),
        (RULE % "silent_for: %s", "1m", "1h", "protection"),
        ("topics: {t: {device_labels: [%s]}}", "line, site", "line", "protection"),
        ("topics: {%s}", "t: {}", "", "data"),
        (STAGE % "parquet:a/%s", "", "?retention=30d", "data"),
        (STAGE % "sqlite:a?table=t&retention=%s", "52w", "90d", "data"),
        ("services: {%s}", "db: {use: postgresql}", "", "data"),
        ("volumes: {v: {}}\n" + WEB, "env: {V: '${volume:v}'}", "", "data"),
        ("volumes: {v: {%s}}\n" + WEB % "env: {V: '${volume:v}'}", "", "expire: 9d", "data"),
        ("backup: {to: /srv/b, keep_for: %s}", "100d", "9d", "data"),
        (WEB, "", "logs: {keep_for: 1d}", "data"),
        ("%s", "", "disk_limit: 9GB", "data"),
        ("%s", "backup: {to: /srv/b}", "", "protection"),
        ("backup: {to: /srv/b, %s}", "append_only: true", "", "protection"),
        ("%s", "alerts: {to: 'https://a.example/x'}", "", "protection"),
        ("%s", "alerts: {heartbeat: 'https://a.example/x'}", "", "protection"),
        ("alerts: {routes: [{to: 'https://a.example/x', %s}]}", "", "severity: critical", "protection"),
        ("topics: {t: {}}\n%s", "alerts: {rules: {hot: {topic: t, when: c > 1}}}", "", "protection"),
        (
            "engines: {streams: 'kafka://k:9092'}\ntopics: {t: {%s}}",
            "settings: {min.insync.replicas: 2}",
            "",
            "protection",
        ),
        ("%s", "", "shared_topics: '*'", "protection"),
        ("%s", "", "health: {enabled: false}", "protection"),
        ("console: {listen: '%s:8000', insecure: true}", "127.0.0.1", "0.0.0.0", "protection"),
        ("console: {%s}", "https: ops.example.com", "", "protection"),
        (WEB, "health: {tcp: 1}", "", "protection"),
        (WEB, "ready: {tcp: 1}", "", "protection"),
        (WEB, "data: true", "", "protection"),
        (WEB, "data: true", "data: {backup: false}", "protection"),
        (WEB, "limits: {memory: 1GB}", "", "protection"),
        (WEB % "proxy: {listen: 8443, name: a.example.com, tls: %s}", "true", "false", "protection"),
        (STAGE % "%s://a.example/in", "https", "http", "protection"),
    ],
)
def test_only_the_dangerous_direction_is_highlighted(
    template: str, safe: str, risky: str, risk: str, tmp_path: Path
) -> None:
    result = planned(tmp_path, template, safe, risky)
    assert {setting.risk for setting in result.settings} - {None} == {risk}
    assert plan_lines(result, PIPE)[-1].startswith("! ")
    assert {setting.risk for setting in planned(tmp_path, template, risky, safe).settings} == {None}


def test_a_declared_rename_is_one_step(tmp_path: Path) -> None:
    result = planned(tmp_path, "topics: {t: {}, u: {}}\nstages: {%s from: t, to: u}}", "a: {", "b: {formerly: a,")
    assert plan_lines(result, PIPE)[1:3] == ["rename  b     formerly a; keeps its position", ""]
    assert list(map(str, result.settings)) == ["stages.b.formerly: (none) → a"]
    assert [change["step"] for change in plan_response(result)["changes"]] == ["create", "remove"]


def test_a_plan_shows_no_value_for_an_absent_setting(tmp_path: Path) -> None:
    def changes(template: str, old: str, new: str) -> list[str]:
        result = planned(tmp_path, "topics: {t: {}}\n" + template, old, new)
        assert "0ms" not in "".join(plan_lines(result, PIPE))
        return list(map(str, result.settings))

    report = "reports: {r: {topic: t, measures: {a: {mean: c%s}}}}"
    assert changes(report, "", "}, b: {max: c") == ["reports.r.measures.b.max: (none) → c"]
    assert changes(report, "", ", hold: forever") == ["reports.r.measures.a.hold: (none) → forever"]
    stage = "stages: {s: {from: 'mqtt://hub/#', to: t%s}}"
    assert changes(stage, "", ", device_interval: changes") == ["stages.s.device_interval: (none) → changes"]


def test_a_value_that_the_table_shortens_is_shown_in_full(tmp_path: Path) -> None:
    result = planned(tmp_path, WEB % "env: {A: %s}", "a", "b" * 50)
    assert "SETTINGS" not in plan_lines(result, PIPE)
    assert f"  services.web.env.A: a → {'b' * 50}" in plan_lines(result, Display(0, 50, False, False))


def test_a_new_field_appears_in_the_plan_automatically() -> None:
    class LaterStop(Stop, frozen=True):
        linger_s: float = 0.0

    assert values_of(LaterStop(linger_s=120))["linger"].shown == "2m"


def test_a_replicated_service_shows_its_members_and_settings() -> None:
    members = tuple(ReplicaMember(number, node, {}) for number, node in enumerate("abc", 1))
    old = Definition("db", "id", members, members, settings='{"use": "postgresql", "env": {"TOKEN": "zqx-1"}}')
    new = replace(old, members=members[:2], settings=old.settings.replace("zqx-1", "zqx-2"))
    assert [(str(change), change.risk) for change in changed_definition(old, new, Redactor(()))] == [
        (f"services.db.env.TOKEN: {MARK} → {MARK} (changed)", None),
        ("services.db.nodes: a b c → a b", "protection"),
    ]


@pytest.mark.parametrize(
    ("cells", "marked"),
    [("750,5,1", ["high"]), ("75,0,1", ["low"]), (",5,1", ["high"]), ("70,6,2", []), ("75,5,3", ["hall"])],
)
def test_a_looser_limit_in_a_device_list_is_marked(cells: str, marked: list[str], tmp_path: Path) -> None:
    for name, row in (("old", "75,5,1"), ("new", cells)):
        (tmp_path / f"{name}.csv").write_text(f"name,host,high,low,hall\npump.1,a,{row}\npump.2,b,75,5,1\n")
    stage = "\nstages: {s: {from: 'modbus://*', hosts: 'csv:%s.csv', fields: {c: holding 0 int16}, to: t}}"
    result = planned(tmp_path, RULE % "when: c > high or c < low, labels: 'hall!=3'" + stage, "old", "new")
    assert [change.key for change in result.settings if change.risk] == [
        f"stages.s.hosts.pump.1.{key}" for key in marked
    ]


def test_an_unmarked_limit_misses_no_alarm_in_sqlite() -> None:
    generator = random.Random(1)
    comparisons = ["c > {}", "{} >= c", "c between {} and 2", "c not between -2 and {}", "c = {}", "c > 1 - {}"]
    forms = ["not %s or %s", "%s and not (%s)", "(%s) and %s", "(%s) < (%s)", "iif(%s, 0, %s)", "%s = 0 or %s"]
    readings = ", ".join(f"({number})" for number in range(-5, 6))
    unmarked = 0
    with closing(sqlite3.connect(":memory:")) as database:
        for _ in range(1000):
            condition = generator.choice(forms) % tuple(generator.choices(comparisons, k=2))
            old, new = (condition.format(*generator.choices(range(-3, 4), k=2)) for _ in range(2))
            if Limits(old).implies(Limits(new)):
                unmarked += 1
                missed = f"with t(c) as (values {readings}) select c from t where ({old}) and not ({new})"
                assert not database.execute(missed).fetchall(), (old, new)
    assert unmarked > 50
