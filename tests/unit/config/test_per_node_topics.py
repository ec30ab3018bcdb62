"""In a `per_node` topic, the same key from two nodes is two devices."""

import json

import pytest
from msgspec.structs import replace

from headworks.config import Checks
from headworks.config.deployed_app import PlatformContext, load_app
from headworks.config.reading.diagnostics import ConfigError
from headworks.home import Layout
from headworks.model.cluster.origin import NODE_HEADER, QUALIFIED_KEY_SQL
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.transforms.transform import Sql
from headworks.streams.log.record_batch import Record
from headworks.system.health.sources.shared_keys import shared_key_conditions
from support.config import loaded_from

PLATFORM = "version: 2\nplatform: plant\ntopics: {readings: {per_node: true}}\n"
TANKS = [
    Record(b"tank", b'{"level": %d}' % level, ((NODE_HEADER, node),), 1000 + offset, offset)
    for offset, (node, level) in enumerate([(b"north", 5), (b"south", 1)] * 20)
]


@pytest.mark.parametrize("topic", ["readings", "clean"])
def test_a_rule_has_an_alarm_for_each_node(tmp_path, topic):
    rules = f"alerts: {{rules: {{high: {{topic: {topic}, when: level > 3}}}}}}\n"
    spec = loaded_from(tmp_path, PLATFORM + rules + "stages: {copy: {from: readings, to: clean}}").spec
    (rule,) = (unit.stage.rule for unit in spec.units.values() if unit.stage and unit.stage.rule)
    transitions = [json.loads(record.value) for record in AlertRule(rule, topic).apply(topic, 0, TANKS).records]
    assert [(item["subject"], item["state"]) for item in transitions] == [("north/tank", "firing")]


def test_state_by_key_is_refused_with_a_hint_that_separates_the_nodes(tmp_path):
    stage = "stages: {rise: {from: readings, to: rises, sql: select level - previous.level as rise from records}}"
    with pytest.raises(ConfigError) as raised:
        loaded_from(tmp_path, PLATFORM + stage)
    advised = f"select {QUALIFIED_KEY_SQL} as key, * from records"
    assert advised in raised.value.detail["mistakes"][0]["hint"]
    results = Sql(advised).apply("readings", 0, TANKS[:2]).records
    assert [(item.key, json.loads(item.value)) for item in results] == [
        (b"north/tank", {"level": 5}),
        (b"south/tank", {"level": 1}),
    ]


EVERY = "node: {every: {role: edge}}"
UPLINK = 'uplink: {from: buffer, to: "shared:readings?every=5m", %s}'
POLL = 'poll: {from: "modbus://%s", fields: {level: input 10 int16}, to: buffer, %s}'
LISTED = POLL % ("*", f"hosts: 'csv:stations.csv?node_column=station', {EVERY}")


def deployed(home, *stages, names=("a", "b"), topics="", platform="{}", runs_here=True):
    """`topics` are those of the app, and `platform` those of the server."""
    server = loaded_from(home, f"platform: plant\ntopics: {platform}\n").spec
    (directory := home / "modules/field/version/1").mkdir(parents=True, exist_ok=True)
    (directory / "stations.csv").write_text("station,name,host\nnorth,{},plc\nsouth,{},plc\n".format(*names))
    text = f"app: field\ntopics: {{buffer: {{}}, {topics}}}\nstages: {{{', '.join(stages)}}}\n"
    (directory / "app.yaml").write_text(text)
    return load_app(directory, PlatformContext(server, str(home), True, lambda _: runs_here), Checks())


def refusal(home, *stages, **settings):
    with pytest.raises(ConfigError) as raised:
        deployed(home, *stages, **settings)
    (error,) = raised.value.errors
    return f"{error.message}; {error.hint}"


def pinned(node, name):
    return f"{node}-" + POLL % (f"plc/1?name={name}", f"node: {node}"), f"{node}-" + UPLINK % f"node: {node}"


@pytest.mark.parametrize(
    ("stages", "words"),
    [
        ([LISTED, UPLINK % EVERY], "the key `pump-1`"),
        ([POLL % ("plc/1", EVERY), UPLINK % EVERY], "the key `poll`"),
        ([POLL % ("plc/1?name=${label:site}", EVERY), UPLINK % EVERY], "equal keys"),
        ([*pinned("north", "pump-1"), *pinned("south", "pump-1")], "the key `pump-1`"),
        ([UPLINK % EVERY], "equal keys"),
        ([f'sub: {{from: "mqtt://localhost/#", to: buffer, {EVERY}}}', UPLINK % EVERY], "equal keys"),
        (
            [POLL % ("plc/1?name=${node}", EVERY), UPLINK % f"""sql: "select 'sum' as key from records", {EVERY}"""],
            "equal keys",
        ),
    ],
)
def test_nodes_that_can_send_equal_keys_need_a_decision(tmp_path, stages, words):
    names = ("pump-1", "pump-1")
    text = refusal(tmp_path, *stages, names=names)
    assert words in text and "per_node: true" in text and "per_node: false" in text
    for decision in ("readings: {per_node: true}", "readings: {per_node: false}"):
        deployed(tmp_path, *stages, names=names, topics=decision)
        deployed(tmp_path, *stages, names=names, platform=f"{{{decision}}}", runs_here=False)


@pytest.mark.parametrize(
    "stages",
    [
        [LISTED, UPLINK % EVERY],
        [POLL % ("plc/1?name=${node}-tank", EVERY), UPLINK % f"sql: select * from records where level > 0, {EVERY}"],
        [*pinned("north", "a"), *pinned("south", "b")],
        [UPLINK % "node: north"],
        [UPLINK % "node: any"],
        [f'uplink: {{from: buffer, to: "shared:readings.${{node}}", {EVERY}}}'],
    ],
)
def test_distinct_keys_need_no_setting(tmp_path, stages):
    deployed(tmp_path, *stages)


def test_an_app_that_the_server_does_not_run_cannot_separate_its_nodes(tmp_path):
    assert "platform.yaml" in refusal(tmp_path, UPLINK % EVERY, topics="readings: {per_node: true}", runs_here=False)
    deployed(tmp_path, UPLINK % EVERY, topics="readings: {per_node: false}", runs_here=False)


def test_a_window_by_key_must_separate_the_nodes(tmp_path):
    stage = PLATFORM + 'stages: {mean: {from: readings, to: means, window: 1m, sql: "select %s from records%s"}}'
    with pytest.raises(ConfigError) as raised:
        loaded_from(tmp_path, stage % ("key, avg(level) as level", " group by key"))
    assert "would mix the nodes" in raised.value.errors[0].message
    loaded_from(tmp_path, stage % (f"{QUALIFIED_KEY_SQL} as key, avg(level) as level", " group by 1"))
    loaded_from(tmp_path, stage % ("'all' as key, avg(level) as level", " where key = 'tank'"))


def test_the_alert_lasts_until_the_rules_of_apps_separate_the_nodes(tmp_path):
    (report := tmp_path / Layout.BROKER_SHARED_KEYS).parent.mkdir(parents=True)
    report.write_text('["readings", "tank", ["north", "south"]]\n')
    rules = "alerts: {rules: {high: {topic: readings, when: level > 3}}}"
    before, after = (loaded_from(tmp_path, PLATFORM.replace("true", word) + rules).spec for word in ("false", "true"))
    (mixed,) = shared_key_conditions(tmp_path, before)
    (outdated,) = shared_key_conditions(tmp_path, replace(before, topics=after.topics))
    assert mixed.final and "per_node: true" in mixed.fix and "deploy" in outdated.fix
    assert not list(shared_key_conditions(tmp_path, after))
