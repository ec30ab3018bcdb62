"""The stages of one worker in this process, with their real threads and tick."""

import threading
from contextlib import contextmanager
from contextvars import copy_context

from headworks.stage import assemble, delivery
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.run_context import RunContext, run_context
from headworks.stage.tick import tick
from headworks.stage.tick.seat import Seat
from headworks.stage.tick.ticks import Ticks
from headworks.unit import this_run
from support.stages import stages_by_hand
from support.waiting import TIMEOUT_S, wait_for

STEP_S = 0.05


class HostedStage:
    def __init__(self, spec, ticks):
        run_context.set(RunContext(this_run, None, ticks))
        self._stopping = PollableEvent()
        (self.delivery,) = assemble.deliveries_of(spec, 1, self._stopping)
        self.seat = Seat(self.delivery, self._stopping)
        self.seat.start()

    @property
    def has_thread(self):
        return any(thread.name == self.delivery.name for thread in threading.enumerate())

    def seated(self):
        """Wait until the stage is in the tick."""
        wait_for(lambda: self.seat._tick is not None and not self.has_thread)
        return self

    def stop(self):
        self._stopping.set()
        self.seat.stop()
        self.seat.wait(TIMEOUT_S)
        assert self.seat.has_ended and not self.delivery.has_crashed


@contextmanager
def worker(bootstrap, patch):
    """A function that starts a stage. All intervals are short, and only a test that asks for it has a slow turn."""
    ticks, stages = Ticks(), []

    def start(spec):
        stages.append(copy_context().run(HostedStage, spec, ticks))
        return stages[-1]

    with stages_by_hand(bootstrap, patch):
        for module, names in (
            (delivery, ("READ_S", "BACKOFF_S", "BACKOFF_S_MAX")),
            (tick, ("PAUSE_S_MAX",)),
        ):
            for name in names:
                patch.setattr(module, name, STEP_S)
        patch.setattr("headworks.stage.tick.seat.TURN_S_MAX", TIMEOUT_S)
        try:
            yield start
        finally:
            for stage in stages:
                stage.stop()
    wait_for(lambda: not any(thread.name == tick.TICK_THREAD_NAME for thread in threading.enumerate()))
