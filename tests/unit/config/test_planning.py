"""The plan of an apply: the action for each unit, and its reason."""

from pathlib import Path

import msgspec
import pytest

from headworks.config import plan
from headworks.config.planning import Change
from headworks.model.cluster.placement import Needs, NodeChoice
from headworks.model.digests import config_digest
from headworks.model.specs import PlatformSpec, Probe, TopicSchema, TopicSpec, UnitSpec, Upgrade
from support.config import loaded_from

OLD = "platform: p\nvars: {v: a, unused: a}\nservices:\n  web: {command: [sh, '${v}'], env: {A: a}, nice: 1}\n"


def spec(folder: Path, text: str) -> PlatformSpec:
    return loaded_from(folder, text).spec


@pytest.mark.parametrize(
    ("old", "new", "step", "why"),
    [
        ("A: a", "A: a", "none", ()),
        ("platform: p", "# moved\n\nplatform: p", "none", ()),
        ("unused: a", "unused: b", "none", ()),
        ("A: a", "A: b", "restart", ("env.A: a → b",)),
        ("env: {A: a}", "env: {}", "restart", ("env.A: a → (none)",)),
        ("v: a", "v: b", "restart", ("command: sh a → sh b",)),
        (", nice: 1", "", "restart", ("nice: 1 → (none)",)),
        ("nice: 1", "nice: 1, restart: never", "reload", ("restart.policy: always → never",)),
        ("nice: 1", "nice: 1, labels: {x: y}", "reload", ("labels.x: (none) → y",)),
        ("nice: 1", "nice: 1, instances: 2", "recreate", ("instances: (none) → 2",)),
        ("services:", "tasks:", "recreate", None),
        ("web:", "db:", "create", ("newly declared",)),
    ],
)
def test_each_change_has_its_step_and_reason(
    old: str, new: str, step: str, why: tuple[str, ...] | None, tmp_path: Path
) -> None:
    assert old in OLD
    change = plan(spec(tmp_path, OLD), spec(tmp_path, OLD.replace(old, new, 1))).changes[0]
    assert change.step == step
    assert why is None or change.why == why


@pytest.mark.parametrize("field", ["command: [sh, -c, %s]", "command: [sh], env: {A: %s}"])
def test_long_values_are_shown_where_they_differ(field: str, tmp_path: Path) -> None:
    old = "platform: p\nservices:\n  web: {%s}\n" % (field % f"{'x' * 100}OLD{'y' * 100}")
    (change,) = plan(spec(tmp_path, old), spec(tmp_path, old.replace("OLD", "NEW"))).changes
    assert change.why[0].endswith(f": …{'x' * 20}OLD{'y' * 35}… → …{'x' * 20}NEW{'y' * 35}…")


def test_a_changed_task_waits_for_its_next_run(tmp_path: Path) -> None:
    old = "platform: p\ntasks:\n  t: {command: [sh]}\n"
    (change,) = plan(spec(tmp_path, old), spec(tmp_path, old.replace("[sh]", "[sh, x]"))).changes
    assert change.step == "reload"


def test_only_changed_trigger_fields_are_reported(tmp_path: Path) -> None:
    old = """platform: p
calendars: {free: [2026-12-25, 2026-12-26]}
services: {shop: {command: [sh], calendar: {days: Mo-Tu, start: "08:00"}}}
tasks: {report: {command: [sh], trigger: {cron: 0 9 * * *, except: free}}}
"""
    new = old.replace("Mo-Tu", "Mo").replace("08:00", "08:30").replace("12-26]", "12-24]")
    new = new.replace("except: free", "except: free, missed: skip")
    assert [change.why for change in plan(spec(tmp_path, old), spec(tmp_path, new)).changes] == [
        ("trigger.window.days.weekdays: Mo Tu → Mo", "trigger.window.start: 08:00 → 08:30"),
        ("trigger.days.exclude.added: removed 2026-12-26, added 2026-12-24", "trigger.missed: latest → skip"),
    ]


def test_a_changed_trigger_kind_is_shown_in_configuration_syntax(tmp_path: Path) -> None:
    triggers = {
        "cron: 0 9 * * Mo": "cron 0 9 * * Mo",
        "every: 90s": "every 90s",
        "after: {a: failed, b: ready}, any: true": "after main/a failed or main/b ready",
        "change: /user/x": "change /user/x",
        "data: {topic: p}": "data p",
        "file: /in/*.csv": "file *.csv in /in/",
    }
    units = "platform: p\ntopics: {p: {}}\nservices: {b: {command: [sh]%s}}\n"
    units += "tasks: {a: {command: [sh]}, t: {command: [sh]%s}}"
    old = spec(tmp_path, units % ("", ""))
    for text, expected in triggers.items():
        (why,) = plan(old, spec(tmp_path, units % ("", f", trigger: {{{text}}}"))).changes[-1].why
        assert why == f"trigger: manual → {expected}"
    hours = spec(tmp_path, units % (", calendar: {days: Mo-Tu, start: '08:00', stop: '22:30'}", ""))
    assert plan(old, hours).changes[0].why == ("trigger: on-start → calendar Mo Tu 08:00-22:30",)


def test_blackouts_are_shown_in_configuration_syntax(tmp_path: Path) -> None:
    text = "platform: p\ntasks: {t: {command: [sh], trigger: {cron: 0 9 * * *, blackouts: [%s]}}}\n"
    none, first, other = (
        spec(tmp_path, text % times)
        for times in ("", "2026-12-24 18:00..2027-01-02 06:00", "2026-12-24 18:00..2027-01-03 06:00, 2026-12-30")
    )
    reasons = [plan(old, new).changes[0].why for old, new in ((none, first), (first, other))]
    assert reasons == [
        ("trigger.blackouts: (none) → 2026-12-24 18:00..2027-01-02 06:00",),
        (
            "trigger.blackouts: 2026-12-24 18:00..2027-01-02 06:00 → "
            "2026-12-24 18:00..2027-01-03 06:00, 2026-12-30 00:00..2026-…",
        ),
    ]


def test_a_plan_lists_created_and_removed_units(tmp_path: Path) -> None:
    old = spec(tmp_path, OLD)
    new = spec(tmp_path, OLD.replace("web:", "db:"))
    assert [(change.unit, change.step) for change in plan(old, new).changes] == [
        ("main/db", "create"),
        ("main/web", "remove"),
    ]
    assert plan(old, new).changes[-1].why == ("no longer in the configuration; stopped if running",)
    assert plan(None, old).changes == (Change("main/web", "create", (), ("newly declared",)),)


def test_the_plan_token_depends_on_both_configurations(tmp_path: Path) -> None:
    first, two = spec(tmp_path, OLD), spec(tmp_path, OLD.replace("A: a", "A: b"))
    tokens = {plan(old, new).token for old, new in ((None, first), (first, two), (two, first), (first, first))}
    assert len(tokens) == 4
    assert plan(first, two).token == plan(first, two).token
    assert (plan(first, first).changed, plan(first, two).changed) == (False, True)


def test_equal_digests_mean_nothing_to_apply(tmp_path: Path) -> None:
    digest = spec(tmp_path, OLD).digest
    assert spec(tmp_path, "# a comment\n" + OLD).digest == digest
    assert spec(tmp_path, OLD + "  db: {command: [sh]}").digest != digest


def test_an_applied_configuration_keeps_its_digest(tmp_path: Path) -> None:
    """An older version may have hashed fewer fields. A recomputed digest would look like a concurrent change."""
    old = msgspec.structs.replace(spec(tmp_path, OLD), digest="named by an older version")
    assert plan(old, spec(tmp_path, OLD)).old_digest == "named by an older version"


def test_a_plan_reports_topic_changes(tmp_path: Path) -> None:
    old = loaded_from(
        tmp_path, "version: 2\nplatform: p\ntopics: {a: {}, b: {retention: 1d}, c: {}, e: {}, f: {}}\n"
    ).spec
    new = loaded_from(
        tmp_path,
        "version: 2\nplatform: p\ntopics: {b: {partitions: 2}, c: {}, d: {}, e: {retention: 1h}, f: {compact: true}}\n",
    ).spec
    changes = [(change.topic, change.step, change.why) for change in plan(old, new).topics]
    gone = "deletes records without a key and all but the newest record of each key"
    assert changes == [
        ("b", "change", ("partitions: 1 → 2", "retention: 1d → 7d")),
        ("d", "create", ("newly declared",)),
        ("e", "change", ("retention: 7d → 1h", "deletes records older than 1h")),
        ("f", "change", ("retention: 7d → forever", "compact: false → true", gone)),
        ("a", "release", ("no longer in the configuration; its records are kept",)),
    ]


def test_followers_of_a_restarted_service_restart(tmp_path: Path) -> None:
    old = """
platform: p
services:
  db: {command: [sh]}
  web: {command: [sh], depends_on: {db: {follow: restart}}}
  proxy: {command: [sh], depends_on: {web: {follow: end}}, labels: {x: y}}
  other: {command: [sh], depends_on: [db]}
"""
    new = old.replace("db: {command: [sh]}", "db: {command: [sh, x]}")
    steps = {
        change.unit: (change.step, change.why) for change in plan(spec(tmp_path, old), spec(tmp_path, new)).changes
    }
    assert steps["main/web"] == ("restart", ("follows the restart of main/db",))
    assert steps["main/proxy"] == ("restart", ("follows the restart of main/web",))
    assert steps["main/other"][0] == "none"


@pytest.mark.parametrize(
    ("setting", "reason"),
    [
        ("stop: {grace: 2m}", "stop.grace: 10s → 2m"),
        ("logs: {keep: 1MiB}", "logs.keep: 64MiB → 1MiB"),
        ("watchdog: 90s", "watchdog: (none) → 90s"),
        ("watch: {files: /srv/a.py, action: restart}", "watch: (none) → files /srv/a.py, settle 1s, action restart"),
    ],
)
def test_a_reason_uses_configuration_key_names(tmp_path: Path, setting: str, reason: str) -> None:
    text = "platform: p\nservices:\n  a: {command: [x]%s}\n"
    old, new = (loaded_from(tmp_path, text % more).spec for more in ("", f", {setting}"))
    (change,) = plan(old, new).changes
    assert change.why == (reason,)


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("", "finish_by: 06:00", "finish_by: (none) → 06:00"),
        ("finish_by: 06:00", "finish_by: 07:30", "finish_by.time: 06:00 → 07:30"),
        ("finish_by: 06:00", "finish_by: {time: 06:00, days: Mo-Tu}", "finish_by.days: (none) → Mo Tu"),
        ("finish_by: {time: 06:00, days: Mo}", "finish_by: {time: 06:00, days: Mo-Tu}", "finish_by.days: Mo → Mo Tu"),
        ("trigger: {cron: 0 6 * * *}", "trigger: {cron: 0 7 * * *}", "trigger.cron: 0 6 * * * → 0 7 * * *"),
    ],
)
def test_times_are_shown_in_configuration_syntax(tmp_path: Path, old: str, new: str, reason: str) -> None:
    text = "platform: p\ntasks:\n  a:\n    command: [x]\n    %s\n"
    (change,) = plan(*(loaded_from(tmp_path, text % setting).spec for setting in (old, new))).changes
    assert change.why == (reason,)


def test_a_device_interval_is_shown_as_written(tmp_path: Path) -> None:
    text = "platform: p\ntopics: {t: {}}\nstages: {s: {from: 'mqtt://localhost/a', to: t, device_interval: %s}}\n"
    (change,) = plan(*(loaded_from(tmp_path, text % interval).spec for interval in ("5s", "changes"))).changes
    assert change.why == ("device_interval: 5s → changes",)


@pytest.mark.parametrize(
    ("measure", "time_unit_s"),
    [
        ("time_in: a, unit: min", 3600),
        ("time_in: a, unit: Days", 3600),
        ("time_in: a, unit: run hours", 3600),
        ("time_in: a, unit: shifts, time_unit: 8h", 28_800),
        ("integral: a, unit: m", 3600),
    ],
)
def test_the_unit_of_a_run_time_is_only_a_label(tmp_path: Path, measure: str, time_unit_s: float) -> None:
    text = "platform: p\nreports: {r: {topic: t, measures: {m: {%s}}}}\n"
    (report,) = loaded_from(tmp_path, text % measure).spec.reports
    assert report.measures[0].time_unit_s == time_unit_s


def test_each_upgrade_setting_can_be_shown_in_a_plan() -> None:
    before = UnitSpec("shop", "api", "service", ("x",), "/", upgrade=Upgrade())
    smoke = (Probe("http", "http://127.0.0.1:8080/"),)
    after = Upgrade(2, smoke, 8.0, 60.0, 1, ("api.py", "lib/"), "pause", False, require_readings=False)
    changed = msgspec.structs.replace(before, upgrade=after)
    (change,) = plan(PlatformSpec("", {"shop/api": before}), PlatformSpec("", {"shop/api": changed})).changes
    assert change.step == "reload"
    assert "upgrade.files: (none) → api.py lib/" in change.why and "upgrade.healthy_for: 5s → 8s" in change.why
    assert len(change.why) == len(set(Upgrade.__struct_fields__) - {"first"})  # that is `sequence: 0`
    first = msgspec.structs.replace(before, upgrade=Upgrade(files=("lib/",)))
    none = msgspec.structs.replace(before, upgrade=None)
    (change,) = plan(PlatformSpec("", {"shop/api": none}), PlatformSpec("", {"shop/api": first})).changes
    assert change.why[0].startswith("upgrade: (none) → ")


def test_placement_is_shown_in_configuration_syntax() -> None:
    old = UnitSpec("shop", "api", "service", ("x",), "/", instances=2)
    north, needs = NodeChoice(labels={"site": "north"}), Needs(500_000_000, 2)
    new = msgspec.structs.replace(old, node=north, needs=needs, exclusive=True, lease_s=6.0)
    (change,) = plan(PlatformSpec("", {"shop/api": old}), PlatformSpec("", {"shop/api": new})).changes
    assert change.step == "reload" and change.fields == ("node", "needs", "exclusive", "lease")
    assert change.why == (
        "node: (none) → {site: north}", "needs: (none) → memory 500MB, cpus 2", "exclusive: false → true",
        "lease: 0ms → 6s",
    )  # fmt: skip
    any_node = msgspec.structs.replace(new, node=NodeChoice())
    (change,) = plan(PlatformSpec("", {"shop/api": new}), PlatformSpec("", {"shop/api": any_node})).changes
    assert change.why == ("node: {site: north} → any",)


def test_a_node_assignment_has_its_own_digest_and_changes_no_unit() -> None:
    unit = UnitSpec("shop", "api", "service", ("x",), "/", instances=2)
    shares = [PlatformSpec("", {"shop/api": msgspec.structs.replace(unit, here=here)}) for here in (None, (), (2,))]
    assert len({config_digest(share) for share in shares}) == 3
    assert [plan(shares[0], share).changes[0].step for share in shares] == ["none"] * 3


def test_a_changed_converter_is_planned() -> None:
    schema = TopicSchema('{"type":"object"}', "1.1")
    converts = msgspec.structs.replace(schema, convert={"1.0": "select 1 as a from records"})
    before, after = (
        PlatformSpec("p", {}, topics={"a": TopicSpec("a", schema=variant)}) for variant in (schema, converts)
    )
    (change,) = plan(before, after).topics
    assert change.why == ("convert.1.0: (none) → select 1 as a from records",)
