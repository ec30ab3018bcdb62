"""A thousand services that fail together: each gets its turn, and no turn examines those that are not due."""

from headworks.core.decide import decide
from headworks.core.draft import Draft
from headworks.core.fold import fold
from headworks.core.supervision.supervise import RESTARTS_BURST, RESTARTS_PER_S
from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.actions import SetStatus, StartRun
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, Restart, UnitSpec
from headworks.model.state import Exit, Now, State

MANY = 1000


def _failed(restart: Restart) -> Draft:
    """The state in which all services have just failed."""
    unit = UnitSpec(
        "main", "web", "service", ("x",), "/", instances=MANY, ready=Ready("spawned"), triggers=(OnStart(),),
        restart=restart,
    )  # fmt: skip
    now = Now(1000.0, 1000.0)
    state = step(State(), [e.BootSeen(1, {}), e.ConfigApplied(PlatformSpec("p", {"main/web": unit}))], now).state
    runs = [f"main/web.{number}#1" for number in range(1, MANY + 1)]
    state = step(state, [e.RunStarted(run, 7, 1000.0) for run in runs], now).state
    return fold(state, [e.RunEnded(run, Exit(code=1), 0.5) for run in runs], now)


def test_crashed_units_restart_in_turn_with_few_decisions_each() -> None:
    draft, at, started_at, marks = _failed(Restart(backoff_s=0.1)), 1000.0, {}, 0
    while len(started_at) < MANY:
        decided = decide(draft, Now(at, at))
        for decision in decided:
            marks += isinstance(decision, SetStatus)
            if isinstance(decision, StartRun):
                assert started_at.setdefault(decision.instance, at) == at, "started twice"
        at = max(at, draft.timers.first() or at)
    assert marks <= 2 * MANY, "one for its back-off, one for its turn"
    instants = sorted(started_at.values())
    for first, last in zip(instants, instants[int(RESTARTS_BURST) :], strict=False):
        assert last > first, "more at once than the machine shall start"
    assert instants[-1] - instants[0] <= (MANY - RESTARTS_BURST) / RESTARTS_PER_S + 1
    assert instants[-1] - instants[0] < 25, "50 a second, as the page on troubles says"


def test_a_clock_that_was_wrong_delays_no_unit_for_long() -> None:
    draft = _failed(Restart(backoff_s=0.1, backoff_max_s=5.0))
    at = 100.0  # the platform is started again, and the clock is 15 minutes behind the last failure
    decided = decide(draft, Now(at, at))
    assert not any(isinstance(decision, StartRun) for decision in decided)
    at = draft.timers.first() or 0.0
    assert at <= 110.0
    decided = decide(draft, Now(at, at))
    assert any(isinstance(decision, StartRun) for decision in decided)
