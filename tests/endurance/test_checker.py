"""The checker of the endurance test finds each kind of violation, and accepts only specific excuses."""

from dataclasses import replace

import pytest

from support.endurance import checker
from support.endurance.checker import Alert, Condition, Copy, DeadLetter, Guarantee, Run
from support.endurance.operations import ACTIONS, FAULTS
from support.endurance.plan import plan

LEDGER = Guarantee(readers=("main/ledger",))
INCIDENT = Condition("faults:stage:main/ledger:1", "incident", "2 records were deleted", ("main/ledger",))
DEAD_LETTERS = Condition("dead-letters:orders", "stage", "orders.dlq has 1 dead letter")


def test_a_duplicate_violates_only_exactly_once() -> None:
    arrived = [Copy("a"), Copy("b"), Copy("a")]
    assert checker.duplicates(LEDGER, arrived) == ["1 records arrived more than once, such as a"]
    assert not checker.duplicates(replace(LEDGER, exactly_once=False), arrived)


def test_a_source_may_repeat_a_record_but_the_stages_after_it_may_not() -> None:
    assert not checker.duplicates(LEDGER, [Copy("a", "1"), Copy("a", "2")])
    assert checker.duplicates(LEDGER, [Copy("a", "1"), Copy("a", "2"), Copy("a", "2")])


def test_only_sent_records_may_arrive() -> None:
    assert not checker.inventions({"a", "b"}, [Copy("a")])
    assert checker.inventions({"a"}, [Copy("a"), Copy("z")])


def test_a_missing_record_is_lost_unless_it_is_pending_or_covered() -> None:
    missing = checker.missing({"arrived", "pending", "covered", "lost"}, [Copy("arrived")], {"covered"})
    assert missing == {"pending", "lost"}
    (loss,) = checker.losses(missing, {"arrived", "pending"})
    (stall,) = checker.stalls(missing, {"arrived", "pending"})
    assert loss.endswith("such as lost") and stall.endswith("such as pending")


@pytest.mark.parametrize(
    ("condition", "covers"),
    [
        (INCIDENT, True),
        (INCIDENT._replace(affects=("main/ledger-2",)), True),
        (INCIDENT._replace(affects=("main/ledgers",)), False),
        (INCIDENT._replace(affects=("main/archive",)), False),
        (INCIDENT._replace(affects=()), False),
        (INCIDENT._replace(kind="stage"), False),
    ],
)
def test_only_an_incident_about_the_reader_covers_a_loss(condition: Condition, covers: bool) -> None:
    covered = checker.covered_by_incidents(LEDGER, {"a"}, [condition], disk_was_full=True, time_has_passed=False)
    assert covered == ({"a"} if covers else set())


@pytest.mark.parametrize("may_expire", [False, True])
@pytest.mark.parametrize("time_has_passed", [False, True])
def test_an_incident_needs_a_cause(may_expire: bool, time_has_passed: bool) -> None:
    guarantee = replace(LEDGER, may_expire=may_expire)
    causes = {"disk_was_full": False, "time_has_passed": time_has_passed}
    assert bool(checker.covered_by_incidents(guarantee, {"a"}, [INCIDENT], **causes)) == (
        may_expire and time_has_passed
    )


def test_a_dead_letter_needs_the_reader_and_a_condition() -> None:
    window = replace(LEDGER, may_reject=True)
    letters = [DeadLetter("a", "orders.dlq", "main.ledger.to.db"), DeadLetter("b", "orders.dlq", "main.counts.to.db")]
    assert checker.covered_by_dead_letters(window, letters, [DEAD_LETTERS]) == {"a"}
    assert not checker.covered_by_dead_letters(window, letters, [INCIDENT])
    assert not checker.covered_by_dead_letters(LEDGER, letters, [DEAD_LETTERS])


def test_a_scheduled_time_runs_once_per_task() -> None:
    runs = [Run("main/daily", "monday"), Run("main/daily", "tuesday"), Run("field/daily", "monday")]
    assert not checker.repeated_runs(runs)
    assert "main/daily at monday" in checker.repeated_runs([*runs, runs[0]])[0]


def test_each_lasting_condition_needs_its_own_alert() -> None:
    alerts = [Alert(INCIDENT.id, INCIDENT.text)]
    assert not checker.silent_conditions([INCIDENT], alerts)
    assert DEAD_LETTERS.id in checker.silent_conditions([INCIDENT, DEAD_LETTERS], alerts)[0]


def test_no_condition_may_remain() -> None:
    assert not checker.remaining_conditions([])
    assert INCIDENT.text in checker.remaining_conditions([INCIDENT])[0]


def test_every_seed_plans_every_operation_with_overlaps() -> None:
    for seed in range(1000):
        rounds = plan(seed)
        names = [step.operation for each in rounds for step in (*each.faults, *each.actions)]
        assert sorted(names) == sorted([*FAULTS, *ACTIONS])
        assert any(len(each.faults) > 1 for each in rounds)
    assert plan(1) == plan(1) != plan(2)


def test_an_unknown_operation_is_refused() -> None:
    with pytest.raises(ValueError, match="choose from"):
        plan(0, ["power cuts"])
