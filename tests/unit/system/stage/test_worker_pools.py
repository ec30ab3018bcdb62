"""A live source shares no worker with a stage that can block in a table or a lookup."""

import pytest

from headworks.config import load
from headworks.config.building.host_checks import Checks
from headworks.model.alarms.rules import RuleSpec
from headworks.model.specs import PlatformSpec
from headworks.model.stage.specs import StageSpec
from headworks.system.runs.hooks.stage_worker import QUERY_POOLS_MAX, SMALL_PLANT_STAGES_MAX, worker_pool


def pools_of(directory, stages):
    head = (
        "version: 2\nplatform: test\ntopics: {raw: {}}\nalerts: {rules: {hot: {topic: raw, when: c > 90}}}\nstages:\n"
    )
    (directory / "platform.yaml").write_text(head + stages)
    spec = load(directory, checks=Checks()).spec
    return {unit.name: worker_pool(unit.stage, spec) for unit in spec.units.values()}


def test_live_sources_and_rules_are_kept_apart(tmp_path):
    stages = """
  a: {from: "mqtt://127.0.0.1/a", to: raw}
  b: {from: "mqtt://127.0.0.1/b", to: other, sql: select c from records}
  matched: {from: "mqtt://127.0.0.1/c", to: raw, sql: "select c from records where c regexp 'a+'"}
  joined: {from: "mqtt://127.0.0.1/d", to: raw, lookup: {l: "sqlite:a.db?table=l"}, sql: select c from records}
  store: {from: raw, to: "sqlite:a.db?table=raw"}
"""
    pools = pools_of(tmp_path, stages)
    assert pools.pop("a") == pools["b"]
    assert len(set(pools.values())) == len(pools) == 5


SMALL_PLANT = """
  source: {from: "mqtt://127.0.0.1/a", to: raw}
  archive: {from: raw, to: "parquet:archive/"}
  means: {from: raw, to: means, window: 1m, sql: select avg(c) as c from records}
"""


def test_the_local_stages_of_a_small_plant_join_its_rules(tmp_path):
    pools = pools_of(tmp_path, SMALL_PLANT)
    assert pools.pop("source") == "live"
    assert set(pools.values()) == {"rules"}


@pytest.mark.parametrize(
    "more",
    [
        '  store: {from: raw, to: "sqlite:a.db?table=raw"}',
        '  uplink: {from: raw, to: "kafka://127.0.0.1:9092/raw"}',
        '  bucket: {from: raw, to: "parquet:s3://bucket/raw/?region=eu-west-1&credentials=aws"}',
        "  recursive: {from: raw, to: b, sql: select 1 as c union select c from records}",
        "".join(f"  copy{n}: {{from: raw, to: copy{n}}}\n" for n in range(SMALL_PLANT_STAGES_MAX)),
    ],
    ids=["table", "cluster", "bucket", "union", "many"],
)
def test_rules_stay_alone_if_a_stage_can_block_or_the_plant_is_large(tmp_path, more):
    assert list(pools_of(tmp_path, SMALL_PLANT + more).values()).count("rules") == 1


def test_the_number_of_workers_is_bounded(tmp_path):
    stages = "".join(
        f'  s{n}: {{from: "mqtt://127.0.0.1/{n}", to: raw, sql: select {n} union select c from records}}\n'
        for n in range(30)
    )
    assert len(set(pools_of(tmp_path, stages).values()) - {"rules"}) == QUERY_POOLS_MAX


def test_a_repeated_group_keeps_a_stage_or_a_rule_from_all_others(tmp_path):
    stages = """
  plain: {from: raw, to: a, sql: "select (c + 1)*2 as c from records where s regexp '^(a|b)c+$'"}
  nested: {from: raw, to: b, sql: "select c from records where s regexp '^(a+)+$'"}
  copy: {from: raw, to: c}
"""
    pools = pools_of(tmp_path, stages)
    assert pools.pop("plain") == pools["copy"]
    assert len(set(pools.values())) == len(pools)
    rule = StageSpec("raw", ("alerts.odd",), rule=RuleSpec("odd", when="s regexp '(a+)*b'"))
    assert worker_pool(rule, PlatformSpec("test", {})) not in pools.values()
