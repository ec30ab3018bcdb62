"""Timers and triggers fire once each, even after a crash between making a request and recording it."""

import asyncio
from pathlib import Path

import pytest

from headworks.host.clock import Clock
from headworks.model.state import Now
from headworks.session.builtins import Builtins
from headworks.session.command import CommandContext
from headworks.session.executor import Executor
from headworks.session.grammar import Plan, Watch
from headworks.session.plans import Timer, timer, trigger
from headworks.session.scheduler import Scheduler
from headworks.session.state import SessionState


class Still(Clock):
    """A clock that a test sets."""

    at = 1000.0

    def now(self) -> Now:
        return Now(self.at, self.at)


class Mortal(SessionState):
    """Crashes before it can record that a timer or trigger has fired."""

    dies = False

    def put_timer(self, id: str, timer: Timer | None) -> None:
        if self.dies:
            raise KeyboardInterrupt
        super().put_timer(id, timer)


def _parts(home: Path, clock: Still) -> tuple[Mortal, Executor, Scheduler]:
    state = Mortal(home, "s1", clock)
    executor = Executor(state, Builtins(state, clock), CommandContext(str(home)))
    return state, executor, Scheduler(home, state, executor, clock)


def test_a_timer_fires_once_despite_a_session_crash(tmp_path: Path) -> None:
    async def test() -> None:
        clock = Still()
        state, _, scheduler = _parts(tmp_path, clock)
        state.put_timer("t1", timer("t1", Plan("every 5s", "ps", every_s=5.0), clock.now()))
        assert scheduler.fire("t1") == 5.0 and not state.requests
        clock.at += 5.0
        state.dies = True
        with pytest.raises(KeyboardInterrupt):
            scheduler.fire("t1")
        state.close()

        state, executor, scheduler = _parts(tmp_path, clock)
        clock.at += 1.0
        assert scheduler.fire("t1") == 4.0
        assert [(request.by, request.status) for request in state.requests.values()] == [("t1", "waiting")]
        assert executor.waits("t1"), "its turn comes now"
        clock.at += 5.0
        scheduler.fire("t1")
        assert len(state.requests) == 1, "while one waits there is no other"
        state.close()

    asyncio.run(test())


def test_a_trigger_fires_once_per_offset(tmp_path: Path) -> None:
    async def test() -> None:
        clock = Still()
        state, _, scheduler = _parts(tmp_path, clock)
        state.put_trigger("g1", trigger("g1", Watch("on event X", "ps", "event", "", "X"), {"events": 3}))
        session_trigger = state.triggers["g1"]
        for position in (4, 4, 7):
            scheduler.hit(session_trigger, str(position), {"events": position})
        assert list(state.requests) == ["s1-g1-4", "s1-g1-7"]
        assert state.triggers["g1"].seen == {"events": 7}
        state.close()

    asyncio.run(test())
