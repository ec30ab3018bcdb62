"""Pools keep their limit and their order whatever happens, and a turn costs the same however many units there are."""

from random import Random

import pytest

from headworks.core.apply_config import with_derived
from headworks.core.scheduling import pools
from headworks.core.turn import step
from headworks.errors import Refused
from headworks.model import codec
from headworks.model import events as e
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Exit, Now, Request, State
from headworks.system.requests.validate import check_config
from headworks.system.views.pools import about_pool
from support.core_stories import unit
from support.effort import calls_of

VERBS = ("run", "run", "run", "run", "run", "stop", "restart", "cancel", "hold", "unhold", "unhold", "pause", "resume")
KINDS = ({}, {"concurrency": "2"}, {"instances": "2"}, {"retries": "1"}, {"every": "3s"}, {"after": "t0:completed"})


def _spec(slots: dict[str, int], *units: UnitSpec) -> PlatformSpec:
    return PlatformSpec("p", {unit_spec.full_name: unit_spec for unit_spec in units}, pools=slots)


class _Platform:
    """A state, and the store that each turn is written to."""

    def __init__(self, spec: PlatformSpec) -> None:
        self.state, self.at, self.store = State(), 1000.0, dict[str, bytes | None]()
        self.turn(e.BootSeen(1, {}), e.ConfigApplied(spec))

    def turn(self, *events: e.Event) -> None:
        self.at += 1
        turn = step(self.state, events, Now(self.at, self.at))
        self.store |= {key: codec.encode_entry(turn.state, key) for key in turn.writes}
        self.state = turn.state

    def ask(self, verb: str, *names: str) -> None:
        self.turn(e.Requested(Request(f"r{self.at}", verb, names, "me", self.at)))  # type: ignore[arg-type]

    def runs(self) -> list[str]:
        return sorted(instance.run.id for instance in self.state.instances.values() if instance.run is not None)

    def crash(self) -> None:
        self.state = with_derived(codec.decode_state((key, value) for key, value in self.store.items() if value))
        self.turn(e.BootSeen(1, dict.fromkeys(self.runs(), 7)))


def _any_spec(random: Random) -> PlatformSpec:
    tasks = [
        unit("task", f"t{number}", {**kind, "pool": random.choice(("a", "a", "b", ""))})
        for number, kind in enumerate(KINDS)
        if not number or random.random() < 0.9
    ]
    return _spec({"a": random.randint(1, 3), "b": 1}, *tasks)


def _anything(platform: _Platform, random: Random) -> None:
    runs, chance = platform.runs(), random.random()
    if chance < 0.05:
        platform.turn(e.ConfigApplied(_any_spec(random)))
    elif chance < 0.1:
        platform.crash()
    elif chance < 0.5 and runs:
        ended = random.sample(runs, min(len(runs), random.randint(1, 2)))
        platform.turn(*(e.RunEnded(run, Exit(random.randint(0, 1)), 1.0) for run in ended))
    else:
        platform.ask(random.choice(VERBS), random.choice(sorted(platform.state.instances)))


@pytest.mark.parametrize("seed", range(20))
def test_pool_limit_and_order_survive_requests_changes_and_crashes(seed: int) -> None:
    random = Random(seed)
    platform = _Platform(_any_spec(random))
    for _ in range(150):
        before, runs_before = platform.state, set(platform.runs())
        _anything(platform, random)
        state = platform.state
        assert state.pools == pools.rebuild_pools(state) and before.pools == pools.rebuild_pools(before)
        new = [
            instance
            for instance in state.instances.values()
            if instance.run is not None and instance.run.id not in runs_before
        ]
        for name, use in state.pools.items():
            started = [instance.name for instance in new if instance.run is not None and instance.run.pool == name]
            assert not started or len(use.running) <= use.slots
            assert not (use.free and use.waiting), "a slot is left unused"
            if state.spec == before.spec and (stay := set(use.waiting) & set(before.pools[name].waiting)):
                since = [before.instances[instance].since_at for instance in started]
                assert max(since, default=0) <= min(stay)[0], "one has jumped the queue"


def _work_of_one_end(count: int) -> int:
    platform = _Platform(_spec({"a": 2}, *(unit("task", f"t{n}", {"pool": "a", "on": "start"}) for n in range(count))))
    first = platform.runs()[0]
    calls = calls_of(lambda: platform.turn(e.RunEnded(first, Exit(0), 1.0)))
    assert len(platform.runs()) == 2 and len(platform.state.pools["a"].waiting) == count - 3
    return calls


def test_slot_handover_cost_is_independent_of_queue_length() -> None:
    assert _work_of_one_end(500) <= 1.1 * _work_of_one_end(10)


def test_a_pool_named_only_by_a_deployed_app_has_one_slot_and_why_reports_it() -> None:
    platform = _Platform(_spec({}, unit("task", "t", {"pool": "a", "instances": "2", "on": "start"})))
    assert platform.runs() == ["main/t.1#1"]
    used, undeclared = about_pool(platform.state, platform.state.instances["main/t.2"])
    assert used == "the pool has 1 slot, used by main/t.1#1" and "the pool is not declared" in undeclared


@pytest.mark.parametrize(
    ("slots", "kind", "problem"),
    [({}, "task", "unknown pool 'a'"), ({"a": 0}, "task", "1 to 10000 slots"), ({"a": 1}, "service", "only tasks")],
)
def test_the_api_refuses_pool_settings_that_are_invalid_in_files(
    slots: dict[str, int], kind: str, problem: str
) -> None:
    with pytest.raises(Refused, match=problem):
        check_config(State(), _spec(slots, unit(kind, "t", {"pool": "a"})), Now(1.0, 1.0), 1 << 20)
