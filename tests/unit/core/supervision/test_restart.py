"""Restart delays, as the documentation prints them."""

import pytest

from headworks.core.scheduling.overlap import with_restart
from headworks.core.supervision.restart import delay_s, ended_well, restart, should_restart
from headworks.model.scheduling.trigger_input import InputItem, TriggerInput
from headworks.model.specs import Restart, UnitSpec
from headworks.model.state import Exit, Instance, Now, Run, Start

RULE = Restart(backoff_s=0.1, backoff_max_s=60, jitter=0.0)


def run(ran_s: float) -> Run:
    return Run("main/web#1", 1, "test", "", 1, 0.0, ran_s=ran_s)


@pytest.mark.parametrize(
    ("ran_s", "in_a_row", "expected_s"),
    [(5.0, 1, 0.0), (0.5, 1, 0.1), (0.5, 2, 0.1), (5.0, 2, 0.1), (0.1, 5, 0.8), (0.1, 12, 60.0), (0.1, 5000, 60.0)],
)
def test_the_restart_delay_depends_on_uptime_and_consecutive_failures(
    ran_s: float, in_a_row: int, expected_s: float
) -> None:
    assert delay_s(RULE, run(ran_s), in_a_row) == pytest.approx(expected_s)


def test_jitter_spreads_units_that_died_together_and_stays_the_same_on_replay() -> None:
    rule = Restart(backoff_s=1.0, jitter=0.25)
    waits = [delay_s(rule, Run(f"main/u{n}#1", 1, "", "", 1, 0.0, ran_s=0.1), 1) for n in range(100)]
    assert len(set(waits)) > 90
    assert all(1.0 <= wait <= 1.25 for wait in waits)
    assert waits[0] == delay_s(rule, Run("main/u0#1", 1, "", "", 1, 0.0, ran_s=0.1), 1)


def test_exits_are_classified_as_success_or_failure() -> None:
    service = UnitSpec("main", "s", "service", ("x",), "/", success_exit=(3,))
    task = UnitSpec("main", "t", "task", ("x",), "/")
    assert ended_well(service, Exit(signal="TERM"))
    assert not ended_well(task, Exit(signal="TERM"))
    assert ended_well(service, Exit(code=3))
    assert not ended_well(task, Exit(code=3))
    assert not ended_well(service, Exit(known=False))


def test_listed_exit_codes_override_the_restart_policy() -> None:
    rule = Restart(policy="always", prevent=(9,))
    assert not should_restart(rule, Exit(code=9), ok=False)
    assert should_restart(Restart(policy="never", force=(9,)), Exit(code=9), ok=False)


def test_a_prevented_restart_names_the_setting() -> None:
    spec = UnitSpec("main", "web", "service", ("x",), "/", restart=Restart(policy="always", prevent=(78,)))
    last = Run("main/web#1", 1, "test", "", 1, 0.0, exit=Exit(code=78), ended_at=1.0)
    assert (
        restart(spec, Instance("main/web", "main/web", last=last)).reason
        == "exited with status 78; this status is listed in restart.prevent"
    )


def test_a_restarted_task_gets_the_input_of_its_pending_retry() -> None:
    """No other run would have these records."""
    records = TriggerInput("raw", (InputItem("0", 7, 1.0),))
    retry = Start(
        "retry 1 of 3: exit 1", 5.0, 4.0, attempt=2, not_before_at=65.0, trigger_input=records, after=("a#1",)
    )
    later = Start("backfill requested by uid 0", 6.0, 3.0, "r1")
    asked = Start("restart asked by uid 0", 9.0, request="r2")
    first, *others = with_restart(Instance("main/load", "main/load", starts=(retry, later)), asked, Now(9.0, 9.0))
    assert others == [later]
    assert (first.trigger_input, first.nominal_at, first.after) == (records, 4.0, ("a#1",))
    assert (first.request, first.attempt, first.not_before_at, first.at) == ("r2", 1, None, 9.0)
