"""Validation and plans warn of losses that a running stage cannot detect."""

import pytest

from headworks.config import plan
from headworks.config.differences.pipeline_risks import with_filter_risks
from headworks.model.changes import SettingChange
from support.config import loaded_from

CAPTURE = """platform: p
stages:
  capture: {from: "postgresql://db/shop?table=t&capture=changes", to: changes, %s}
  store: {from: changes, to: "sqlite:a.db?table=t%s"}
"""


def plan_warnings(directory, old, new):
    settings = plan(loaded_from(directory, old).spec, loaded_from(directory, new).spec).settings
    return "\n".join(setting.warning for setting in settings if setting.risk)


@pytest.mark.parametrize(("join", "warns"), [("join", True), ("left outer join", False)])
def test_an_inner_join_before_the_topic_of_a_replica_warns(tmp_path, join, warns):
    query = f"lookup: {{shops: 'sqlite:b.db?table=s'}}, sql: select id from records {join} shops on shops.name = shop"
    warnings = loaded_from(tmp_path, CAPTURE % (query, "&upsert=id")).warnings
    assert any("stay in the replica" in warning.message for warning in warnings) == warns


@pytest.mark.parametrize("edit", ["sql: select id from records", "command: [cat]", "fields: {id: id}"])
@pytest.mark.parametrize("options", ["", "&upsert=id"])
def test_editing_the_transform_of_a_replica_asks_for_a_replay(tmp_path, edit, options):
    warnings = plan_warnings(tmp_path, CAPTURE % ("", options), CAPTURE % (edit, options))
    assert ("`hw stage replay capture`" in warnings) == bool(options)


def test_a_renamed_stage_with_another_host_name_is_marked(tmp_path):
    text = "platform: p\ntopics: {t: {}}\nstages: {%s: {from: t, to: 'postgresql://%s/d?table=t'}}"
    assert "set `formerly: a`" in plan_warnings(tmp_path, text % ("a", "db"), text % ("b", "db.example"))


@pytest.mark.parametrize(
    ("topics", "command", "warns"), [("t: {}", "sh", True), ("t: {}", "cat", False), ("", "sh", False)]
)
def test_a_renamed_program_is_marked_if_it_may_read_topics(tmp_path, topics, command, warns):
    text = "platform: p\ntopics: {%s}\nservices: {%s: {command: [%s]}}"
    warnings = plan_warnings(tmp_path, text % (topics, "a", "sh"), text % (topics, "b", command))
    assert ("b does not inherit its position" in warnings) == warns


@pytest.mark.parametrize(
    ("ends", "warns"),
    [
        ("from: t, to: 'mqtt://hub/a?version=3.1.1'", True),
        ("from: t, to: 'mqtt://hub/a?version=3.1.1&qos=0'", False),
        ("from: t, to: 'mqtt://hub/a'", False),
        ("to: t, from: 'mqtt://hub/a?version=3.1.1'", False),
    ],
)
def test_an_mqtt_target_that_cannot_detect_refusals_warns(tmp_path, ends, warns):
    warnings = loaded_from(tmp_path, f"platform: p\ntopics: {{t: {{}}}}\nstages: {{s: {{{ends}}}}}").warnings
    assert any("broker refuses" in warning.message for warning in warnings) == warns


def test_restricting_the_topics_of_an_mqtt_account_is_marked(tmp_path):
    text = "platform: p\nservices: {hub: {use: mosquitto, env: {ACCOUNT_TOPICS: '%s'}}}"
    assert "without a report" in plan_warnings(tmp_path, text % "", text % "pump a/#")
    assert not plan_warnings(tmp_path, text % "pump a/#", text % "")


@pytest.mark.parametrize(("clause", "risk"), [("where id > 5", "data"), ("", None)])
def test_a_deployed_replica_behind_a_filter_is_marked_once(tmp_path, clause, risk):
    units = loaded_from(tmp_path, CAPTURE % (f"sql: select id from records {clause}", "&upsert=id")).spec.units
    (replica,) = units.keys() - {"main/capture"}
    changes = [SettingChange(f"stages.replica.{key}", None, "new", replica) for key in ("user", "from", "to")]
    assert [change.risk for change in with_filter_risks(changes, units)] == [None, risk, None]


@pytest.mark.parametrize(
    ("stages", "detaches"),
    [
        ("keep: {from: t, to: 'parquet:./files?merge=daily'}", False),
        ("new: {from: t, to: 'parquet:files/', formerly: keep}", False),
        ("keep: {from: t, to: 'parquet:files/'}, later: {from: t, to: 'parquet:more/'}", False),
        ("keep: {from: t, to: 'parquet:files/'}, earlier: {from: t, to: 'parquet:more/'}", True),
        ("keep: {from: t, to: 'parquet:other/'}", True),
        ("keep: {from: t, to: 'parquet:files/', sql: select * from records where v > 0}", True),
        ("clean: {from: t, to: u}, keep: {from: u, to: 'parquet:files/'}", True),
        ("new: {from: t, to: 'parquet:files/'}", True),
        ("", True),
    ],
)
def test_a_change_that_detaches_a_topic_from_its_history_is_marked(tmp_path, stages, detaches):
    text = "platform: p\ntopics: {t: {}, u: {}}\nstages: {%s}"
    warnings = plan_warnings(tmp_path, text % "keep: {from: t, to: 'parquet:files/'}", text % stages)
    assert warnings.count("the history of t loses") == detaches
