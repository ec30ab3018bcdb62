"""Actions: what `core/decide.py` decided, named in the imperative.

*Decisions* only change the state; they are committed before anything is carried out. *Effects* act on the machine.
`core/decide.py` derives them from the committed state, again and again until an event reports that they are done; so
each has an id, and carrying it out twice has the same result as once.
"""

from __future__ import annotations

from typing import Literal

import msgspec

from headworks.model.state import Start, Status
from headworks.model.trigger_input import TriggerInput

# --- decisions


class StartRun(msgspec.Struct, frozen=True):
    """The next run of an instance is to exist. `start` is the request for it."""

    instance: str
    start: Start
    uses_budget: bool = False  # one more restart after a failure: the machine makes so many a second


class SkipRun(msgspec.Struct, frozen=True):
    """The next run of a task counts as successful without a program. `start` is the request for it."""

    instance: str
    start: Start


class StopRun(msgspec.Struct, frozen=True):
    """The living run of an instance is to end. `kind` becomes the cause of its exit (`asked` is never a failure)."""

    instance: str
    cause: str
    kind: str = "asked"  # asked | timeout | watchdog | health
    signal: str | None = None


class SetStatus(msgspec.Struct, frozen=True):
    """An instance is in another state now, for this reason. `again_at`: when it will be tried again."""

    instance: str
    status: Status
    reason: str
    again_at: float | None = None
    uses_budget: bool = False  # that is its turn among many that failed


class RequestStart(msgspec.Struct, frozen=True):
    """A start of an instance is asked for by a trigger or a retry. `replace`: the living run makes room (`cancel`,
    `kill`).
    """

    instance: str
    start: Start
    for_retry: bool = False  # it takes the place of the retries that wait


class WithdrawStart(msgspec.Struct, frozen=True):
    """A service is not wanted any more: its hours are over."""

    instance: str
    reason: str


class DropStart(msgspec.Struct, frozen=True):
    """A start that waits is given up: it waited too long."""

    instance: str
    start: Start
    reason: str


class StartBookedRun(msgspec.Struct, frozen=True):
    """The instant has come for which a request had booked a run."""

    unit: str
    request: str
    at: float


class ResumeTriggers(msgspec.Struct, frozen=True):
    """The pause of a unit's triggers is over."""

    unit: str


class SetCursor(msgspec.Struct, frozen=True):
    """These time triggers of a unit count from here on; what was before is not theirs."""

    unit: str
    triggers: tuple[int, ...]
    at: float


class DropPrematureStarts(msgspec.Struct, frozen=True):
    """The clock was set back to before the scheduled times of these queued starts, by instance."""

    unit: str
    starts: dict[str, tuple[Start, ...]]


class RecordFirings(msgspec.Struct, frozen=True):
    """Instants of a schedule are on record: all from `first` to `last`, with one fate."""

    unit: str
    trigger: int
    first: float
    last: float
    count: int
    fate: Literal["started", "queued", "done", "skipped"]
    reason: str


class ResetTrigger(msgspec.Struct, frozen=True):
    """An `after` trigger fired: what it had seen is used up. Or an on-start trigger fired for this platform start."""

    unit: str
    trigger: int


class ConsumeInput(msgspec.Struct, frozen=True):
    """What a data trigger has found goes to the runs that are wished for with it. None: their absence does."""

    unit: str
    trigger: int
    trigger_input: TriggerInput


class JudgeFinish(msgspec.Struct, frozen=True):
    """A time by which a task must have finished has passed, or a late task has finished. None: there are no such times
    any more.
    """

    unit: str
    at: float | None
    since: float = 0.0  # when the work that was due was planned; 0: nothing was
    late: str = ""  # why it had not finished


class AddStandby(msgspec.Struct, frozen=True):
    """A proxied service gets a temporary instance that serves while the others are replaced."""

    unit: str
    instance: str


class UseAppliedConfig(msgspec.Struct, frozen=True):
    """An instance that kept its previous configuration gets the applied one, because its turn has come."""

    instance: str


class RemoveInstance(msgspec.Struct, frozen=True):
    """An instance that is no longer in the configuration has nothing left; its entry goes."""

    instance: str


class EnterWave(msgspec.Struct, frozen=True):
    """The units of an app up to this wave of its upgrade get the new release; all others have the old one."""

    app: str
    wave: int


class RollBack(msgspec.Struct, frozen=True):
    """The new release of an app has failed: the old one returns, last wave first."""

    app: str
    reason: str


class PauseUpgrade(msgspec.Struct, frozen=True):
    """An upgrade waits for an operator, because the new release has failed."""

    app: str
    reason: str


class NoteProgress(msgspec.Struct, frozen=True):
    """What an upgrade has to remember about its wave: the time that was spent, and the tasks that have succeeded."""

    app: str
    spent_s: float
    tasks_done: frozenset[str]


class EndUpgrade(msgspec.Struct, frozen=True):
    """All units of an app have the same release again."""

    app: str


class CloseRequest(msgspec.Struct, frozen=True):
    """A request is over."""

    request: str
    ok: bool
    result: str


Decision = (
    StartRun
    | SkipRun
    | StopRun
    | SetStatus
    | RequestStart
    | WithdrawStart
    | DropStart
    | StartBookedRun
    | ResumeTriggers
    | SetCursor
    | DropPrematureStarts
    | RecordFirings
    | ResetTrigger
    | ConsumeInput
    | JudgeFinish
    | AddStandby
    | UseAppliedConfig
    | RemoveInstance
    | EnterWave
    | RollBack
    | PauseUpgrade
    | NoteProgress
    | EndUpgrade
    | CloseRequest
)

# --- effects


class Spawn(msgspec.Struct, frozen=True):
    """Have boot start this run. Boot knows the run's id: a second time starts nothing."""

    run: str
    instance: str

    @property
    def id(self) -> str:
        """Names the effect."""
        return f"spawn:{self.run}"


class End(msgspec.Struct, frozen=True):
    """Have boot end this run, with everything it started. None: as boot was told when it started the run."""

    run: str
    signal: str | None = None
    grace_s: float | None = None

    @property
    def id(self) -> str:
        """Names the effect; another signal or grace is another effect."""
        return f"end:{self.run}:{self.signal}:{self.grace_s}"


class Signal(msgspec.Struct, frozen=True):
    """Send a signal for a request (`hw reload`)."""

    request: str
    instance: str
    run: str
    signal: str

    @property
    def id(self) -> str:
        """Names the effect."""
        return f"signal:{self.request}:{self.run}"


class ForgetRun(msgspec.Struct, frozen=True):
    """The end of this run is written down: boot may forget it."""

    run: str

    @property
    def id(self) -> str:
        """Names the effect."""
        return f"release:{self.run}"


Effect = Spawn | End | Signal | ForgetRun
