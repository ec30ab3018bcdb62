"""A proxied service always has a run in the proxy, whatever the order of changes, restarts and events."""

import random

import pytest

from headworks.core.supervision.standby import is_serving
from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.actions import End
from headworks.model.scheduling.triggers import OnStart
from headworks.model.specs import PlatformSpec, Ready, UnitSpec
from headworks.model.state import Exit, Now, Request, State
from headworks.model.supervision.proxy import PortAssigned, RunDrained, RunRouted, ServiceProxy


class ProxiedWorld:
    """Advances one random run per tick. Runs of the command `broken` crash before they are ready."""

    def __init__(self, seed: int) -> None:
        self.random, self.state, self.now = random.Random(seed), State(), 1000.0
        self.broken, self.signalled = set[str](), set[str]()
        self.send(e.BootSeen(platform_start=1, alive={}, ended=frozenset()))

    def send(self, *events: e.Event) -> None:
        was_serving = any(map(is_serving, self.state.instances.values()))
        self.now += 0.5
        turn = step(self.state, events, Now(self.now, self.now))
        self.state = turn.state
        self.signalled |= {effect.run for effect in turn.effects if isinstance(effect, End)}
        assert not was_serving or any(map(is_serving, self.state.instances.values())), (events, turn.events)

    def apply(self, command: str, instances: int | None) -> None:
        unit = UnitSpec(
            "main", "web", "service", (command,), "/", instances=instances, triggers=(OnStart(),),
            ready=Ready("notify"), proxy=ServiceProxy("127.0.0.1", 8000, "", False, 30.0, 1024),
        )  # fmt: skip
        self.send(e.ConfigApplied(spec=PlatformSpec("test", {"main/web": unit}), by="test"))
        if command == "broken":
            self.broken.add(self.state.index.digests["main/web"])

    def tick(self) -> None:
        events: list[e.Event] = []
        for run in (instance.run for instance in self.state.instances.values() if instance.run is not None):
            if run.route is not None and not run.route.port:
                events.append(PortAssigned(run.id, 61000))
            elif run.pid is None:
                events.append(e.RunStarted(run.id, 100, self.now))
            elif run.id in self.signalled or run.digest in self.broken:
                assert run.ready_at is None or run.route is None or run.route.drained
                events.append(e.RunEnded(run.id, Exit(code=1)))
            elif run.is_draining:
                events.append(RunDrained(run.id))
            elif run.ready_at is None:
                events.append(RunRouted(run.id) if run.smoke_ok else e.RunReady(run.id))
        self.send(*self.random.sample(events, min(1, len(events))))


@pytest.mark.parametrize("seed", range(60))
def test_the_service_stays_available_and_converges(seed: int) -> None:
    world = ProxiedWorld(seed)
    counts = [None, 1, 2, 3] if seed % 2 else [world.random.choice([None, 3])]
    world.apply("a", counts[0])
    for number in range(12):
        for _ in range(world.random.randrange(40)):
            world.tick()
        if world.random.random() < 0.3:
            world.send(e.Requested(Request(f"r{number}", "restart", tuple(world.state.instances), "test", world.now)))
        else:
            world.apply(world.random.choice(["a", "b", "broken"]), world.random.choice(counts))
    world.apply("final", counts[-1])
    for _ in range(300):
        world.tick()
    state, unit = world.state, world.state.unit("main/web")
    assert unit is not None
    digests = {name: is_serving(each) and each.run and each.run.digest for name, each in state.instances.items()}
    assert digests == dict.fromkeys(unit.instance_names(), state.index.digests["main/web"])
    assert all(request.status != "open" for request in state.requests.values())


def test_a_standby_starts_when_its_dependency_is_ready_again() -> None:
    world = ProxiedWorld(0)
    common = {"triggers": (OnStart(),), "ready": Ready("notify")}
    for command in ("a", "b"):
        db = UnitSpec("main", "db", "service", (command,), "/", **common)
        web = UnitSpec(
            "main", "web", "service", (command,), "/", depends_on={"main/db": "ready"},
            proxy=ServiceProxy("127.0.0.1", 8000, "", False, 30.0, 1024), **common,
        )  # fmt: skip
        world.send(e.ConfigApplied(spec=PlatformSpec("test", {"main/db": db, "main/web": web}), by="test"))
        for _ in range(100):
            world.tick()
        running = {name: instance.run and instance.run.digest for name, instance in world.state.instances.items()}
        assert running == world.state.index.digests
