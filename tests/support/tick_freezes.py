"""Freezes a real worker or broker at one step of a commit, so that a test can kill it or cut the power there.

    freezer = Freezer(directory)       start the processes with `freezer.environment`
    freezer.arm("prepared")            the next round in which enough stages have input stops there with SIGSTOP
    freezer.disarm()                   the PID of the frozen process, if there is one

The processes import this module as part of `sitecustomize`, so the product needs no hooks.
"""

import functools
import os
import pkgutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

from support.waiting import wait_for

DIRECTORY_VARIABLE = "TICK_FREEZES"
MEMBERS_MIN = 4  # of a round that can be frozen
PATIENCE_S = 2.0
WORKER, BROKER = "headworks.stage.worker", "headworks.streams"
_SEAT = "headworks.stage.tick.seat.Seat"
_RULE = "headworks.stage.alarms.rule_delivery.RuleDelivery"
_COMMITS = "headworks.streams.broker.one_phase_commit.OnePhaseCommits"


class Step(NamedTuple):
    """The moment before a call of a function. `call` counts from 0 in each round."""

    program: str
    function: str
    call: int = 0


_BROKER_STEPS = {
    "partly appended": Step(BROKER, f"{_COMMITS}._begin", 2),
    "decided": Step(BROKER, f"{_COMMITS}._complete"),
    "partly marked": Step(BROKER, f"{_COMMITS}._complete", 2),
    "before the response": Step(BROKER, "headworks.streams.protocol.transactions.SharedCommit.write"),
}
TICK_STEPS = {
    "fetched": Step(WORKER, f"{_SEAT}.begin_turn"),
    "between turns": Step(WORKER, f"{_SEAT}.begin_turn", 2),
    "prepared": Step(WORKER, "headworks.stage.tick.tick.commit_shared"),
    **_BROKER_STEPS,
    "between confirmations": Step(WORKER, f"{_SEAT}.confirm", 2),
    "before the acknowledgement": Step(WORKER, f"{_SEAT}.end_turn"),
}
LANE_STEPS = {
    "offered": Step(WORKER, f"{_RULE}.take_turn"),
    "between rules": Step(WORKER, f"{_RULE}.take_turn", 2),
    "rules prepared": Step(WORKER, "headworks.stage.alarms.lane.commit_shared"),
    **_BROKER_STEPS,
    "between confirmed rules": Step(WORKER, f"{_RULE}.confirm_turn", 2),
    "before the report": Step(WORKER, "headworks.stage.alarms.lane.send_alarms"),
    "after the report": Step(WORKER, f"{_RULE}.end_turn"),
}
STEPS = TICK_STEPS | LANE_STEPS


class Freezer:
    """The test's end."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        (directory / "sitecustomize.py").write_text(f"from {__name__} import install\ninstall()\n")
        self._directory = directory
        search_path = os.pathsep.join((str(directory), str(Path(__file__).parent.parent)))
        self.environment = {"PYTHONPATH": search_path, DIRECTORY_VARIABLE: str(directory)}

    def arm(self, step: str) -> None:
        """Freeze once, at one of the `STEPS`."""
        self._armed = self._directory / step
        self._armed.touch()

    def disarm(self) -> int | None:
        """Give the step some time to be reached. Unless this returns a PID, no process freezes."""
        deadline = time.monotonic() + PATIENCE_S
        wait_for(lambda: not self._armed.exists() or time.monotonic() > deadline)
        try:
            self._armed.unlink()
        except FileNotFoundError:
            return int((self._directory / "pid").read_text())
        return None


def install() -> None:
    """Wrap the functions of the steps, if this process is a worker or a broker."""
    calls = dict[str, Iterator[int]]()  # of the current round, if it has enough members

    def begin_round(members: int) -> None:
        calls.clear()
        if members >= MEMBERS_MIN:
            calls.update((name, count()) for name in STEPS)

    def reach(name: str, *_: Any) -> None:
        if name in calls and next(calls[name]) == STEPS[name].call:
            _freeze_if_armed(name)

    def begin_in_worker(tick: Any, _client: Any) -> None:
        begin_round(sum(seat._delivery.has_input for seat in list(tick._seated)))

    def begin_in_lane(_lane: Any, runs: Any, _allowance_s: float) -> None:
        begin_round(sum(bool(run.delivery._topic_source.unread) for run in runs))

    def begin_in_broker(_broker: Any, pending: Any) -> None:
        if commits := getattr(pending.request, "commits", None):
            begin_round(sum(bool(commit.batches) for commit in commits))

    if WORKER in sys.orig_argv:
        _before("headworks.stage.tick.tick.Tick._round", begin_in_worker)
        _before("headworks.stage.alarms.lane.Lane._take_turns", begin_in_lane)
    elif BROKER in sys.orig_argv:
        _before("headworks.streams.broker.broker.Broker.handle", begin_in_broker)
    for name, step in STEPS.items():
        if step.program in sys.orig_argv:
            _before(step.function, functools.partial(reach, name))


def _before(name: str, action: Callable[..., None]) -> None:
    owner_name, _, attribute = name.rpartition(".")
    owner = pkgutil.resolve_name(owner_name)
    function = getattr(owner, attribute)

    @functools.wraps(function)
    def wrapper(*arguments: Any, **options: Any) -> Any:
        action(*arguments)
        return function(*arguments, **options)

    setattr(owner, attribute, wrapper)


def _freeze_if_armed(step: str) -> None:
    path = Path(os.environ[DIRECTORY_VARIABLE], step)
    if path.exists():
        path.with_name("pid").write_text(str(os.getpid()))
        with suppress(FileNotFoundError):  # the test has just disarmed it
            path.unlink()
            os.kill(os.getpid(), signal.SIGSTOP)
