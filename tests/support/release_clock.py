"""Runs deployments of the app `shop` on the pure core, in simulated time."""

from headworks.core.turn import step
from headworks.model import events as e
from headworks.model.specs import UnitSpec
from headworks.model.state import Exit, Now, Run, State
from support.releases import deploy, release


class Clock:
    """A platform on the pure core. Each event advances the clock slightly."""

    def __init__(self, *units: UnitSpec) -> None:
        self.at, self.state, self.texts = 0.0, State(), list[str]()
        self.tell(e.BootSeen(1, {}))
        self.tell(deploy(release(1, units)))
        self.run(30)

    def tell(self, *events: e.Event) -> None:
        turn = step(self.state, events, Now(self.at, self.at))
        self.state = turn.state
        self.texts += [note.text for note in turn.events]

    def run(self, for_s: float, fails: tuple[str, ...] = ()) -> None:
        """Advance time. Programs start and stop instantly, and the units in `fails` exit with status 1."""
        until = self.at + for_s
        while True:
            self._answer(fails)
            due = self.state.timers.first()
            if due is None or due > until:
                break
            self.at = max(self.at, due)
            self.tell()
        self.at = until

    def _answer(self, fails: tuple[str, ...]) -> None:
        while events := [
            event
            for instance in self.state.instances.values()
            if instance.run
            for event in self._next(instance.unit, instance.run, fails)
        ]:
            self.at += 0.01
            self.tell(*events)

    def _next(self, unit: str, run: Run, fails: tuple[str, ...]) -> list[e.Event]:
        if run.pid is None:
            return [e.RunStarted(run.id, 7, self.at)]
        if run.stop_at is not None:
            return [e.RunEnded(run.id, Exit(signal="TERM"), self.at - (run.started_at or 0.0))]
        if unit in fails and run.version != "1.1":
            return [e.RunEnded(run.id, Exit(code=1), 0.01)]
        spec = self.state.unit(unit)
        return [e.RunEnded(run.id, Exit(code=0), 0.01)] if spec is not None and spec.kind == "task" else []

    @property
    def current(self) -> int:
        return self.state.deployments["shop"].current

    @property
    def is_upgrading(self) -> bool:
        return self.state.deployments["shop"].rollout is not None

    def versions(self) -> dict[str, str]:
        """The release that each service runs with."""
        return {
            name: instance.run.version for name, instance in self.state.instances.items() if instance.run is not None
        }
