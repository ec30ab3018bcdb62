"""The production loop on simulated machines; the loop is killed before and after every call."""

import ast
from itertools import islice
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.core.supervision import restart
from headworks.core.supervision.operator_requests import results
from headworks.model import codec
from headworks.system.loop import loop
from support import promises, simulated, sizes, workloads

CHUNKS = 20
SEEDS = sizes.size("SIMULATION_SEEDS", 2_000, gate=200)


def broken(seed: int, *, deaths_per_call: float = 0.02, idempotent: bool = True) -> list[str]:
    """Return the invariant violations for this seed."""
    machine = workloads.machine(seed, deaths_per_call=deaths_per_call, idempotent=idempotent)
    machine.live()
    return [*promises.always(machine), *promises.finally_(machine)]


@pytest.mark.parametrize("chunk", range(CHUNKS))
def test_nothing_is_lost_or_duplicated_wherever_the_loop_crashes(chunk: int) -> None:
    violations = {seed: broken(seed) for seed in sizes.seeds(SEEDS, chunk, CHUNKS)}
    bad = {seed: promises for seed, promises in violations.items() if promises}
    assert not bad, f"{len(bad)} of {len(violations)} seeds; the first: {next(iter(bad.items()))}"


@pytest.mark.parametrize(("seed", "request_id"), [(5635, "r9"), (8441, "r6")], ids=["start", "unhold"])
def test_a_request_ends_while_a_restart_waits_for_a_held_dependency(seed: int, request_id: str) -> None:
    machine = workloads.machine(seed, deaths_per_call=0.02)
    machine.live()
    state = codec.decode_state(machine.store.items())
    request = state.requests[request_id]
    assert request.status != "open"
    assert any(ok and "its next restart is blocked: needs" in text for ok, text in results(state, request).values())


def test_the_simulation_uses_the_production_loop() -> None:
    """A simulation with a `run`, `fold` or `decide` of its own would prove nothing."""
    assert simulated.run is loop.run
    files = [simulated.__file__, workloads.__file__, promises.__file__, __file__]
    trees = [ast.parse(Path(file).read_text()) for file in files]
    own = {node.name for tree in trees for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)}
    assert not own & {"run", "fold", "decide"}


def test_the_checker_detects_a_boot_that_loses_track_of_its_runs() -> None:
    bad = list(islice((seed for seed in range(100) if broken(seed, idempotent=False)), 10))
    assert len(bad) == 10, "a boot that starts a run twice must break promises"


def test_the_checker_notices_an_unsafe_rerun(monkeypatch: pytest.MonkeyPatch) -> None:
    is_retried = restart.is_retried
    monkeypatch.setattr(restart, "is_retried", lambda spec, run: is_retried(replace(spec, rerun_safe=True), run))
    assert any("whose end is unknown" in promise for seed in range(100) for promise in broken(seed))
