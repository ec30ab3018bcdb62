"""The pure presentation of unit state: names, views, reasons and metrics."""

from pathlib import Path

import msgspec
import pytest

from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.scheduling.triggers import After, Cron, Every, OnStart, StoreChange
from headworks.model.specs import PlatformSpec, Ready, Restart, Stop, UnitSpec
from headworks.model.state import Exit, Now, Request, State, Status
from headworks.system.api.monitoring import metrics, platform
from headworks.system.api.supervision.units import list_units
from headworks.system.boot import messages
from headworks.system.health.sources.units import UnitConditions
from headworks.system.runs.causes import _event_of
from headworks.system.views import explanations
from headworks.system.views.snapshot import Snapshot

NOW = Now(1000.0, 5000.0)  # the wall clock was set since this process began


def unmet(snapshot):
    return platform.unmet(UnitConditions(snapshot.state).examine(snapshot, snapshot.state.instances))


def _unit(name: str, **more: object) -> UnitSpec:
    app, _, short = name.partition("/")
    return msgspec.structs.replace(UnitSpec(app, short, "service", ("x",), "/", triggers=(OnStart(),)), **more)


def _state(*units: UnitSpec, events: tuple[e.Event, ...] = ()) -> State:
    spec = PlatformSpec("p", {unit.full_name: unit for unit in units})
    state = State()
    for some in ((e.BootSeen(1, {}), e.ConfigApplied(spec)), *((event,) for event in events)):
        state = step(state, some, NOW).state
    return state


def test_timestamps_are_shown_in_wall_clock_time() -> None:
    state = _state(_unit("main/web"), events=(e.RunStarted("main/web#1", 7, 990.0),))
    shape = list_units(Snapshot(state, NOW)).units[0]
    assert (shape.started_at, shape.since_at, shape.pid, shape.found) == (4990.0, 5000.0, 7, "ready")
    assert list_units(Snapshot(state, NOW, boot_up=False)).units[0].found == "unknown"


def test_alerts_show_the_end_of_a_run_in_wall_clock_time(tmp_path: Path) -> None:
    run = e.Requested(Request("r", "run", ("main/sums",), "uid 0", 0.0))
    ended = e.RunEnded("main/sums#1", Exit(code=3))
    task = _unit("main/sums", kind="task", triggers=())
    state = _state(task, events=(run, e.RunStarted("main/sums#1", 7, 990.0), ended))
    event = _event_of(tmp_path, state, "main/sums#1", NOW)
    assert event is not None and (event.kind, event.at) == ("RunFailed", 5000.0)


def test_desired_and_actual_state_are_compared_for_stopped_held_and_failed_units() -> None:
    stopped = Request("r", "stop", ("main/a",), "uid 0", 0.0)
    held = Request("h", "hold", ("main/b",), "uid 0", 0.0)
    state = _state(
        *[_unit(f"main/{name}", restart=Restart("never")) for name in "abc"],
        events=(
            e.Requested(stopped), e.RunEnded("main/a#1", Exit(signal="TERM")),
            e.Requested(held), e.RunEnded("main/b#1", Exit(signal="TERM")),
            e.RunEnded("main/c#1", Exit(cause="spawn", detail="no such program")),
        ),
    )  # fmt: skip
    shapes = {shape.name: (shape.wanted, shape.found, shape.ok) for shape in list_units(Snapshot(state, NOW)).units}
    assert shapes == {"a": ("down", "inactive", True), "b": ("held", "inactive", True), "c": ("up", "failed", False)}
    assert unmet(Snapshot(state, NOW)) == [f"main/c failed: {state.instances['main/c'].reason}"]


@pytest.mark.parametrize(
    ("before", "reason"),
    [
        ((), "never started"),
        ((e.RunEnded("main/sums#1", Exit(code=0)),), "exited with status 0"),
        ((e.RunEnded("main/sums#1", Exit(code=3)),), "exited with status 3"),
    ],
)
def test_a_released_task_is_not_reported_as_held(before: tuple[e.Event, ...], reason: str) -> None:
    asked = {verb: e.Requested(Request(verb, verb, ("main/sums",), "uid 0", 0.0)) for verb in ("run", "hold", "unhold")}
    ran = (asked["run"], e.RunStarted("main/sums#1", 7, 990.0), *before) if before else ()
    task = _unit("main/sums", kind="task", triggers=())
    held, free = (_state(task, events=(*ran, asked["hold"], *more)) for more in ((), (asked["unhold"],)))
    assert list_units(Snapshot(held, NOW)).units[0].wanted == "held"
    shape = list_units(Snapshot(free, NOW)).units[0]
    assert (shape.wanted, shape.found, shape.reason) == ("down", "inactive", reason)


@pytest.mark.parametrize(
    ("trigger", "ran_s", "hangs"),
    [
        (Every(every_s=60), 300, "5 scheduled starts"),
        (Every(every_s=60), 130, ""),  # a little longer than usual
        (Every(every_s=3600), 4000, "1 scheduled start;"),
        (Every(every_s=60, overlap="allow_all"), 300, ""),  # the next one starts beside it
        (Every(every_s=60, pause=True), 300, ""),  # it has no planned times
        (Cron(expression="* * * * *"), 300, "5 scheduled starts"),
    ],
)
def test_a_task_that_blocks_its_schedule_is_reported_as_hung(trigger: Every | Cron, ran_s: float, hangs: str) -> None:
    run = e.Requested(Request("r", "run", ("main/sums",), "uid 0", 0.0))
    task = _unit("main/sums", kind="task", triggers=(trigger,))
    state = _state(task, events=(run, e.RunStarted("main/sums#1", 7, NOW.steady - ran_s)))
    snapshot = Snapshot(state, NOW)
    (shape,) = list_units(snapshot).units
    assert (hangs in shape.hangs, bool(shape.hangs), shape.ok) == (True, bool(hangs), not hangs)
    assert [line.partition(":")[0] for line in unmet(snapshot)] == (["main/sums hangs"] if hangs else [])
    assert explanations.diagnostic_run(snapshot, "main/sums") == ("main/sums#1" if hangs else None)
    assert explanations.suggested_command(snapshot, "main/sums") == ("hw stop main/sums" if hangs else None)


def test_a_routinely_slow_task_is_not_reported_as_hung() -> None:
    task = _unit("main/sums", kind="task", triggers=(Every(every_s=60),))
    events: list[e.Event] = []
    for number in (1, 2):
        run = e.Requested(Request(f"r{number}", "run", ("main/sums",), "uid 0", 0.0))
        events += [run, e.RunStarted(f"main/sums#{number}", 7, NOW.steady - 300)]
        events += [e.RunEnded("main/sums#1", Exit(code=0), 280.0)] if number == 1 else []
    assert unmet(Snapshot(_state(task, events=tuple(events)), NOW)) == []


def test_leftover_background_processes_are_reported() -> None:
    end = messages.ended("main/web#1", {"code": 0, "survivors_killed": 2})
    snapshot = Snapshot(_state(_unit("main/web"), events=(e.RunStarted("main/web#1", 7, 990.0), end)), NOW)
    reasons = explanations.because(snapshot, "main/web")
    assert "exited with status 0 (2 leftover background processes terminated)" in reasons[0]
    assert "foreground" in reasons[1]


def test_why_reports_the_root_cause() -> None:
    state = _state(
        _unit("main/db", restart=Restart("never")),
        _unit("main/cache", depends_on={"main/db": "ready"}),
        _unit("main/web", depends_on={"main/cache": "ready"}),
        events=(e.RunEnded("main/db#1", Exit(cause="spawn", detail="there is no program `postgres`")),),
    )  # fmt: skip
    snapshot = Snapshot(state, NOW)
    reasons = explanations.because(snapshot, "main/web")
    assert reasons[0].startswith("main/web is skipped: needs main/cache to be ready")
    assert "there is no program `postgres`" in reasons[-1]
    assert explanations.suggested_command(snapshot, "main/web") == "hw why main/cache"
    assert explanations.suggested_command(snapshot, "main/db") == "hw start main/db"
    assert explanations.next_step(snapshot, "main/db") == "no run is scheduled; start it manually"


@pytest.mark.parametrize(("command", "then"), [((), "will be killed"), (("quit",), "will receive the stop signal")])
def test_why_explains_the_escalation_of_a_slow_stop(command: tuple[str, ...], then: str) -> None:
    asked = e.Requested(Request("r", "stop", ("main/web",), "uid 0", 0.0))
    web = _unit("main/web", stop=Stop(grace_s=5.0, command=command))
    snapshot = Snapshot(_state(web, events=(e.RunStarted("main/web#1", 7, 990.0), asked)), NOW)
    assert explanations.next_step(snapshot, "main/web") == f"{then} unless it exits within 5 s"


def test_dropped_output_appears_in_why_and_metrics() -> None:
    snapshot = Snapshot(_state(_unit("main/web")), NOW, dropped={"main/web": 5_000})
    assert any("5,000 bytes of output were dropped" in reason for reason in explanations.because(snapshot, "main/web"))
    assert 'headworks_log_dropped_bytes_total{instance="main/web"} 5000' in metrics.text(snapshot, {})


def test_why_lists_the_pending_conditions_of_a_trigger() -> None:
    after = After({"main/load": "succeeded", "main/clean": "completed"})
    state = _state(
        _unit("main/load", kind="task"),
        _unit("main/clean", kind="task", triggers=()),
        _unit("main/sum", kind="task", triggers=(after, StoreChange("/user/limits"))),
        events=(e.RunStarted("main/load#1", 7, 990.0), e.RunEnded("main/load#1", Exit(code=0))),
    )
    explanation = explanations.next_step(Snapshot(state, NOW), "main/sum")
    assert explanation == "starts after main/clean (completed) or when /user/limits changes"


@pytest.mark.parametrize("found", list(Status))
def test_every_state_has_an_explanation(found: Status) -> None:
    """`hw why` must not fail in any state."""
    state = _state(_unit("main/web", ready=Ready("notify")))
    state.instances["main/web"] = msgspec.structs.replace(state.instances["main/web"], status=found)
    snapshot = Snapshot(state, NOW)
    assert explanations.because(snapshot, "main/web") and explanations.next_step(snapshot, "main/web")
    explanations.suggested_command(snapshot, "main/web")


def test_metric_labels_are_escaped() -> None:
    text = metrics.text(Snapshot(_state(_unit("main/web", version='1"\n\\')), NOW), {"headworks_commits_total": 3})
    assert 'version="1\\"\\n\\\\"' in text
    assert "\nheadworks_commits_total 3\n" in text
    families = [line.split()[2] for line in text.splitlines() if line.startswith("# TYPE")]
    assert len(families) == len(set(families)) and set(families) <= set(metrics.METRICS)
