"""The state table for stopping a run, and the shutdown order."""

from hypothesis import given
from hypothesis import strategies as st

from hwboot import wire
from hwboot.run_states import (
    ENDED,
    INPUTS,
    RUNNING,
    STATES,
    SYSTEM,
    Run,
    ShutdownOrder,
    next_to_stop,
    wait_before_restart_s,
)
from support.effort import calls_of


def a_run(name: str = "main/web#1", rank: float = 0, kind: str = "service") -> Run:
    return Run(wire.spawn_spec({"run": name, "dir": "/d", "argv": ["x"], "stop": {"rank": rank}, "kind": kind}))


def words(run: Run, *inputs: str) -> list[str]:
    return [run.step(each) for each in inputs]


def test_exits_and_stops_produce_the_expected_actions() -> None:
    assert words(a_run(), "exited", "gone") == ["ask_rest", "done"]
    assert words(a_run(), "stop", "exited", "gone") == ["ask", "ask_rest", "done"]
    assert words(a_run(), "stop", "late", "exited", "gone") == ["ask", "kill", "kill", "done"]
    assert words(a_run(), "exited", "late", "late", "gone") == ["ask_rest", "kill", "kill", "done"]


def test_a_process_stuck_in_the_kernel_does_not_hold_up_the_rest() -> None:
    assert words(a_run(), "stop", "late", "hopeless") == ["ask", "kill", "done"]
    assert words(a_run(), "exited", "late", "hopeless") == ["ask_rest", "kill", "done"]


@given(st.lists(st.sampled_from(INPUTS)))
def test_a_run_ends_exactly_once(inputs: list[str]) -> None:
    """Any input sequence produces one `tell`, at the end, and no action after it."""
    run = a_run()
    for each in inputs:
        before = run.state
        word = run.step(each)
        assert (word == "done") == (before != ENDED and run.state == ENDED)
        assert before != ENDED or word == ""


@given(st.lists(st.sampled_from(INPUTS)))
def test_the_final_state_is_reachable_from_every_state(inputs: list[str]) -> None:
    """A run has ended once it has exited and its leftover processes are gone or unkillable."""
    run = a_run()
    for each in [*inputs, "exited", "gone"]:
        run.step(each)
    assert run.state == ENDED


def test_every_run_state_is_used() -> None:
    reached = {RUNNING}
    for _ in STATES:
        for state in tuple(reached):
            for each in INPUTS:
                run = a_run()
                run.state = state
                run.step(each)
                reached.add(run.state)
    assert reached == set(STATES)


def test_shutdown_proceeds_by_rank_and_stops_the_system_process_last() -> None:
    runs = [a_run("a#1", 5), a_run("b#1", 9), a_run("c#1", 9), a_run("system#1", 99, SYSTEM), a_run("d#1", -1)]
    order = []
    while turn := next_to_stop(runs):
        order.append([run.name for run in turn])
        for run in turn:
            words(run, "exited", "gone")
    assert order == [["b#1", "c#1"], ["a#1"], ["d#1"], ["system#1"]]


def _shutdown(count: int) -> list[int]:
    """Stop runs of two ranks, which exit one by one. Return the count for each turn."""
    runs = [a_run(f"u{number}#1", number % 2) for number in range(count)]
    order, turns = ShutdownOrder(), []
    while turn := order.next(runs):
        turns.append(len(turn))
        for run in turn:
            words(run, "exited", "gone")
            assert order.is_over(run) == (run is turn[-1])
    return turns


def test_shutdown_cost_is_linear_in_the_number_of_runs() -> None:
    assert _shutdown(100) == [50, 50]
    assert calls_of(lambda: _shutdown(400)) < 1.2 * 4 * calls_of(lambda: _shutdown(100))


def test_restart_backoff_grows_up_to_its_limit() -> None:
    waits = [wait_before_restart_s(failures, 2.0) for failures in range(100)]
    assert waits[:6] == [0, 0.1, 0.2, 0.4, 0.8, 1.6]
    assert set(waits[6:]) == {2.0}
