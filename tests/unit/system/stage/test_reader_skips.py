"""Suspected losses in an external cluster: the schedule of the checks, and the life of the warning."""

import asyncio

import pytest

from headworks.home import Layout
from headworks.model.health.conditions import ConditionRegistry
from headworks.system.processes.reader_skips import GroupPartition, Limits, Position, SkipDetector
from headworks.system.processes.reader_watch import REMOTE_S
from headworks.system.stage.incidents import INCIDENTS_MAX, StageIncident, StageIncidents

READER = GroupPartition("main.report", "id", "orders", 0)
UNIT = "main/report"
SKIP = StageIncident("retention-skip:orders:main.report", "it may have skipped records", 10_000.0, "unit")
RETENTIONS_S = [3, 20, 61, 119, 3600]


def suspects_of(retention_s, written_at, committed_after_s):
    """Follow the schedule while one record is written, committed, and deleted as soon as it expires."""
    limits = Limits.of({"retention.ms": str(retention_s * 1000), "retention.bytes": "-1"})
    detector = SkipDetector()
    suspects = []
    now = 0.0
    while (age_s := now - written_at) < retention_s + 2 * REMOTE_S:
        timestamp_ms = round(written_at * 1000) if 0 <= age_s < committed_after_s else None
        position = Position(int(age_s >= retention_s), int(age_s >= committed_after_s), timestamp_ms)
        suspects += detector.check({READER: position}, {"orders": limits}, now)
        assert detector.next_check_s >= 1
        now += min(REMOTE_S, detector.next_check_s)
    return suspects


@pytest.mark.parametrize("retention_s", RETENTIONS_S)
def test_a_skip_is_reported_whenever_the_record_was_written(retention_s):
    for tenths in range(0, 600, 7):
        assert suspects_of(retention_s, tenths / 10, committed_after_s=retention_s) == [READER]


@pytest.mark.parametrize("retention_s", RETENTIONS_S)
def test_a_record_that_is_read_seconds_before_it_expires_is_not_reported(retention_s):
    committed_after_s = max(retention_s - 5.1, retention_s / 2)
    for tenths in range(0, 600, 7):
        assert suspects_of(retention_s, tenths / 10, committed_after_s) == []


@pytest.mark.parametrize(
    ("configs", "suspects"),
    [
        ({}, [READER]),
        ({"retention.ms": "3600000"}, [READER]),
        ({"retention.bytes": "-1"}, [READER]),
        ({"retention.ms": "-1", "retention.bytes": "-1"}, []),
        ({"retention.ms": "1000", "cleanup.policy": "compact"}, []),
    ],
)
@pytest.mark.parametrize("position", [Position(1, 1), Position(0, 0, was_deleted=True)])
def test_a_deletion_is_suspect_unless_the_settings_rule_out_retention(configs, suspects, position):
    detector = SkipDetector()
    limits = {"orders": Limits.of(configs)}
    assert detector.check({READER: Position(0, 0, 0)}, limits, 61) == []
    assert detector.check({READER: position}, limits, 121) == suspects


@pytest.fixture
def incidents(tmp_path):
    (tmp_path / Layout.STAGE_INCIDENTS).parent.mkdir(parents=True)
    return StageIncidents(tmp_path, ConditionRegistry())


def conditions_after_restart(home):
    registry = ConditionRegistry()
    asyncio.run(StageIncidents(home, registry).load())
    return registry.all()


def test_a_suspected_loss_is_a_stored_warning_that_can_be_acknowledged(incidents, tmp_path):
    asyncio.run(incidents.add(UNIT, SKIP))
    (warning,) = conditions_after_restart(tmp_path)
    assert (warning.id, warning.kind, warning.failed) == (SKIP.key, "retention", False)
    assert "`hw topic ack report`" in warning.fix
    assert asyncio.run(incidents.acknowledge(UNIT)) == [SKIP]
    assert conditions_after_restart(tmp_path) == []


@pytest.mark.parametrize(
    ("elapsed_s", "kinds"), [(3599, ["incident", "retention"]), (3600, ["incident"]), (-3600, ["incident"])]
)
def test_only_a_suspected_loss_expires(incidents, tmp_path, elapsed_s, kinds):
    asyncio.run(incidents.add(UNIT, SKIP))
    asyncio.run(incidents.add(UNIT, StageIncident("missed", "a record was deleted", SKIP.at, "unit")))
    asyncio.run(incidents.expire(SKIP.at + elapsed_s))
    assert [condition.kind for condition in conditions_after_restart(tmp_path)] == kinds


def test_a_suspected_loss_never_evicts_a_proven_one(incidents):
    proven = [StageIncident(f"missed:{number}", "a record was deleted", 0.0) for number in range(INCIDENTS_MAX)]
    for incident in (*proven, SKIP):
        asyncio.run(incidents.add(UNIT, incident))
    assert asyncio.run(incidents.acknowledge(UNIT)) == proven
