"""A request for all units costs the same per unit as a request for one, in any order of events."""

import pytest

from headworks.core.decide import pending_effects
from headworks.core.turn import step
from headworks.model import actions as a
from headworks.model import events as e
from headworks.model.scheduling.triggers import Cron, Manual, OnStart
from headworks.model.specs import Kind, PlatformSpec, Ready, UnitSpec
from headworks.model.state import Exit, Now, Request, State
from headworks.names import resolve_all
from support.effort import calls_of

NOW = Now(1000.0, 1_777_896_000.0)
SMALL, TIMES = 25, 4
ARGS = {"backfill": {"first": NOW.wall - 7200, "last": NOW.wall}, "at": {"at": NOW.wall + 5}}


class _Platform:
    """A state that handles each event in a separate turn, as on a slow machine."""

    def __init__(self, kind: Kind, count: int) -> None:
        self.kind = kind
        triggers = (OnStart(),) if kind == "service" else (Manual(), Cron("0 * * * *"))
        signal = "HUP" if kind == "service" else None
        units = [
            UnitSpec(
                "main", f"u{number}", kind, ("x",), "/", triggers=triggers, ready=Ready("spawned"), reload_signal=signal
            )
            for number in range(count)
        ]
        spec = PlatformSpec("p", {unit_spec.full_name: unit_spec for unit_spec in units})
        self.state = State()
        self.done: set[str] = set()
        self.turn(e.BootSeen(1, {}), e.ConfigApplied(spec))
        self.settle()

    def turn(self, *events: e.Event, now: Now = NOW) -> None:
        self.state = step(self.state, events, now).state

    def settle(self) -> None:
        """Apply effects one by one until none is left."""
        while fresh := [
            pending for pending in pending_effects(self.state, self.state.instances) if pending.id not in self.done
        ]:
            for effect in fresh:
                self.done.add(effect.id)
                if isinstance(effect, a.Spawn):
                    self.turn(e.RunStarted(effect.run, 7, 1000.0))
                    if self.kind == "task":
                        self.turn(e.RunEnded(effect.run, Exit(0), 1.0))
                elif isinstance(effect, a.End):
                    self.turn(e.RunEnded(effect.run, Exit(signal="TERM"), 1.0))
                elif isinstance(effect, a.Signal):
                    self.turn(e.SignalSent(effect.request, effect.instance))


def _work(kind: Kind, verb: str, count: int) -> int:
    """The function calls for a request on this many units, from name resolution to completion."""
    platform = _Platform(kind, count)
    words = [f"u{number}" for number in range(count)]

    def ask() -> None:
        targets = resolve_all(words, platform.state.instances)
        action = "run" if verb == "at" else verb
        platform.turn(e.Requested(Request("r", action, targets, "me", 1.0, ARGS.get(verb, {}))))  # type: ignore[arg-type]
        if verb == "at":
            platform.turn(now=Now(NOW.steady + 10, NOW.wall + 10))
        platform.settle()

    calls = calls_of(ask)
    request = platform.state.requests["r"]
    assert (request.status, len(request.targets)) == ("done", count), request.result[:500]
    return calls


@pytest.mark.parametrize(
    ("kind", "verb"),
    [
        *(("service", verb) for verb in ("stop", "hold", "restart", "reload", "start")),
        *(("task", verb) for verb in ("run", "at", "hold", "pause", "cancel", "backfill")),
    ],
)
def test_work_is_linear_in_the_number_of_units(kind: Kind, verb: str) -> None:
    small, large = (_work(kind, verb, count) for count in (SMALL, SMALL * TIMES))
    assert large < 1.5 * TIMES * small


def test_the_history_of_closed_requests_is_bounded() -> None:
    platform, names = _Platform("task", 1), ("main/u0", *(f"main/gone{number}" for number in range(39_999)))
    for number in range(6):
        targets = names if number else names[:1]
        platform.turn(e.Requested(Request(f"r{number}", "hold", targets, "me", 1.0)))
    assert list(platform.state.requests) == ["r4", "r5"]
