"""An edited query before a replica is a condition until the next snapshot."""

import pytest

from headworks.home import Layout
from headworks.model.stage.specs import QUERY_FACT
from headworks.records.captured_changes import CapturedChange, change_header
from headworks.stage.capture.query_watch import QueryWatch
from headworks.stage.run_context import Facts, current_run
from headworks.streams.log.record_batch import Record
from headworks.system.health.sources.mixed_replicas import replica_conditions
from headworks.system.stage import memory as stage_memory
from support.config import loaded_from

PLATFORM = """platform: p
stages:
  capture: {from: "postgresql://db/shop?table=orders&capture=changes", to: orders, sql: "${file:q.sql}"}
  copy: {from: orders, to: "sqlite:a.db?table=orders%s"}
"""
OLD, NEW = "select id, price from records", "select id, 2 * price as price from records"


@pytest.mark.parametrize("options", ["", "&upsert=id"])
def test_an_edited_query_is_reported_until_a_snapshot(tmp_path, monkeypatch, options):
    (tmp_path / "q.sql").write_text(OLD)
    units = loaded_from(tmp_path, PLATFORM % options).spec.units
    (tmp_path / Layout.STAGE_MEMORY).parent.mkdir(parents=True)
    facts = Facts()
    monkeypatch.setattr(current_run(), "facts", facts)
    monkeypatch.setattr("headworks.stage.memory.recall", lambda key: facts.known.get(key, ""))

    def run(sql, *operations):
        watch = QueryWatch(sql)
        for operation in operations:
            watch.observe([Record(b"1", b"{}", change_header(CapturedChange(operation)), 0)])
        stage_memory.store(tmp_path, "main.capture", {QUERY_FACT: facts.known[QUERY_FACT]}, ())
        return [condition.command for condition in replica_conditions(tmp_path, units)]

    expected = ["hw stage replay capture --from earliest"] if options else []
    assert not run(OLD, "update")  # the snapshot was taken by an earlier version
    assert not run(OLD.replace(" ", "\n  "), "update")
    assert run(NEW, "update") == expected
    assert run(OLD, "update") == expected  # a row still has the new result
    assert not run(NEW, "update", "begin", "snapshot")
    assert not run(NEW, "update")
