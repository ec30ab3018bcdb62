"""An applied configuration is recorded as a request, with its changes."""

from msgspec.structs import replace

from headworks.core.fold import fold
from headworks.core.supervision.operator_requests import CLOSED_REQUESTS_MAX
from headworks.model.events import ConfigApplied
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Now, Request, State

NOW = Now(1000.0, 2000.0)


def _applied(state: State, id: str, *units: UnitSpec) -> State:
    spec = PlatformSpec("p", {unit.full_name: unit for unit in units})
    return fold(state, [ConfigApplied(spec, request=Request(id, "apply", (), "uid 7", 1999.0))], NOW)


def test_applying_a_configuration_records_a_request_with_its_changes() -> None:
    web, mail, clean = (UnitSpec("main", name, "task", ("x",), "/", origin="a:1") for name in ("web", "mail", "clean"))
    state = _applied(State(), "r1", web, mail)
    assert state.requests["r1"].result == "2 units: 2 new"
    state = _applied(state, "r2", replace(web, command=("y",)), replace(mail, origin="a:2"), clean)
    state = _applied(state, "r3", clean)
    assert [(request.status, request.by, request.result) for request in state.requests.values()][1:] == [
        ("done", "uid 7", "3 units: 1 new, 1 changed"),
        ("done", "uid 7", "1 unit: 2 removed"),
    ]
    assert _applied(state, "r3", clean).requests == state.requests, "told twice, it is the same one"


def test_only_the_newest_configurations_are_kept() -> None:
    state = State()
    for number in range(CLOSED_REQUESTS_MAX + 3):
        state = _applied(state, f"r{number}")
    assert len(state.requests) == CLOSED_REQUESTS_MAX and "r2" not in state.requests
