"""In a `per_node` topic, the same key from two nodes is two devices."""

import json

import pytest

from headworks.config.reading.diagnostics import ConfigError
from headworks.model.cluster.origin import NODE_HEADER, QUALIFIED_KEY_SQL
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.transforms.transform import Sql
from headworks.streams.log.record_batch import Record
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
