"""Which stages a recompute runs, how it rounds its range, and the validation of `raw`."""

import pytest

from headworks.errors import Error, NotFound, Refused
from headworks.model.alarms.rules import RuleSpec
from headworks.model.stage.specs import StageSpec
from headworks.operations.recompute.plan import plan_of
from headworks.stage.recompute.ranges import keeps_time, round_down, round_up
from headworks.stage.windowing.window_grid import DAY_MS, WindowGrid
from support.config import loaded_from

TABLE = "sqlite:a.db?table=a"
STAGES = {
    "device": StageSpec("webhook:/in", ("raw",)),
    "scale": StageSpec("raw", ("scaled", "parquet:scaled/")),
    "store": StageSpec("scaled", (TABLE, "http://127.0.0.1/hook")),
    "notify": StageSpec("scaled", ("sent",), program=("mail",)),
    "hot": StageSpec("scaled", ("alarms",), rule=RuleSpec("hot")),
    "history": StageSpec("alarms", ("sqlite:a.db?table=alarms",)),
}


def test_only_stages_that_lead_to_tables_and_archives_run():
    plan = plan_of(STAGES, "scale")
    assert [job.spec.targets for job in plan.jobs] == [("scaled", "parquet:scaled/"), (TABLE,)]
    assert [target.stage for target in plan.uncorrected] == ["scale", "store", "notify", "hot", "history"]


def test_selecting_a_target_excludes_a_branch_with_several_producers():
    stages = STAGES | {"other": StageSpec("more", ("scaled",))}
    with pytest.raises(Refused, match="several stages write to scaled"):
        plan_of(stages, "scale")
    assert [job.spec.targets for job in plan_of(stages, "scale", ["parquet:scaled/"]).jobs] == [("parquet:scaled/",)]
    with pytest.raises(NotFound):
        plan_of(stages, "scale", ["parquet:typo/"])


@pytest.mark.parametrize(("first", "reason"), [("device", "no history"), ("hot", "alert rule"), ("notify", "no table")])
def test_unsuitable_first_stages_are_refused(first, reason):
    with pytest.raises(Refused, match=reason):
        plan_of(STAGES, first)


@pytest.mark.parametrize("columns", ["*", "n", "key, time", "time - previous.time as age", "max(time) as time"])
def test_time_preserving_queries_are_recognised(columns):
    assert keeps_time(StageSpec("a", (), f"select {columns} from records"))


@pytest.mark.parametrize("columns", ["ts time", '*, ts as "Time"', "previous.time", "coalesce(ts, time) as time"])
def test_queries_that_may_change_the_time_are_detected(columns):
    assert not keeps_time(StageSpec("a", (), f"select {columns} from records"))


def test_a_range_is_rounded_to_a_boundary_of_all_windows():
    grids = [WindowGrid(4), WindowGrid(6)]
    assert [(round_down(ms, grids), round_up(ms, grids)) for ms in (19, 24)] == [(12, 24), (24, 24)]
    for rounded in (round_down, round_up):
        with pytest.raises(Refused, match="no common boundary"):
            rounded(20_000 * DAY_MS, [WindowGrid(3_600_000), WindowGrid(DAY_MS, "Asia/Kolkata")])


@pytest.mark.parametrize(
    ("source", "raw", "message"),
    [
        ("kept", "kept", "cannot be replayed"),
        ("mqtt://127.0.0.1/a", "typo", "unknown topic"),
        ("mqtt://127.0.0.1/a", "latest", "would not keep every payload"),
        ("mqtt://127.0.0.1/a", "out", "also receives other records"),
    ],
)
def test_raw_needs_a_live_source_and_its_own_topic(tmp_path, source, raw, message):
    text = "version: 2\nplatform: test\ntopics: {kept: {}, out: {}, latest: {compact: true}}\n"
    with pytest.raises(Error) as raised:
        loaded_from(tmp_path, f"{text}stages: {{read: {{from: '{source}', to: out, raw: {raw}}}}}\n")
    assert message in str(raised.value.to_dict())


def test_a_running_total_warns_that_its_live_state_is_not_corrected():
    total = StageSpec("raw", ("scaled",), "select n + coalesce(last_output.total, 0) as total from records")
    (warning,) = plan_of(STAGES | {"scale": total}, "scale", [TABLE]).warnings
    assert "live state of scale is not corrected" in warning
