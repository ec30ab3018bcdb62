"""The output of `core/decide.py`, named in the imperative.

*Decisions* only change the state, and are committed before anything is executed. *Effects* act on the machine. They are
derived from the committed state on every turn until an event reports their completion, so each has an ID and is
idempotent.
"""

from typing import Literal

import msgspec

from headworks.model.releases.releases import Trial
from headworks.model.scheduling.trigger_input import TriggerInput
from headworks.model.state import Start, Status

# --- decisions


class StartRun(msgspec.Struct, frozen=True):
    """Create the next run of an instance, in response to `start`."""

    instance: str
    start: Start
    uses_budget: bool = False  # a restart after a failure, which counts against the machine's rate limit


class SkipRun(msgspec.Struct, frozen=True):
    """Record the next run of a task as successful, without starting a process."""

    instance: str
    start: Start


class StopRun(msgspec.Struct, frozen=True):
    """Stop the active run of an instance. `kind` becomes the exit cause; `asked` is never a failure."""

    instance: str
    cause: str
    kind: str = "asked"  # asked | timeout | watchdog | health
    signal: str | None = None


class SetStatus(msgspec.Struct, frozen=True):
    """Change the status of an instance. `again_at` is the time of the next attempt."""

    instance: str
    status: Status
    reason: str
    again_at: float | None = None
    uses_budget: bool = False  # reserves a slot under the restart rate limit


class RequestStart(msgspec.Struct, frozen=True):
    """Queue a start on behalf of a trigger or a retry."""

    instance: str
    start: Start
    for_retry: bool = False  # replaces the pending retries


class WithdrawStart(msgspec.Struct, frozen=True):
    """Stop requiring a service to run, because its window has closed."""

    instance: str
    reason: str


class DropStart(msgspec.Struct, frozen=True):
    """Discard a queued start that has expired."""

    instance: str
    start: Start
    reason: str


class StartBookedRun(msgspec.Struct, frozen=True):
    """Start a run that a request scheduled for this time."""

    unit: str
    request: str
    at: float


class ResumeTriggers(msgspec.Struct, frozen=True):
    """End the pause of a unit's triggers."""

    unit: str


class SetCursor(msgspec.Struct, frozen=True):
    """Move the cursor of these time triggers. They ignore occurrences before it."""

    unit: str
    triggers: tuple[int, ...]
    at: float


class DropPrematureStarts(msgspec.Struct, frozen=True):
    """The clock was set back to before the scheduled times of these queued starts, by instance."""

    unit: str
    starts: dict[str, tuple[Start, ...]]


class RecordFirings(msgspec.Struct, frozen=True):
    """Record the same outcome for all occurrences of a schedule from `first` to `last`."""

    unit: str
    trigger: int
    first: float
    last: float
    count: int
    fate: Literal["started", "queued", "done", "skipped"]
    reason: str


class ResetTrigger(msgspec.Struct, frozen=True):
    """Clear the events that made an `after` trigger fire, or mark an on-start trigger as fired."""

    unit: str
    trigger: int


class ConsumeInput(msgspec.Struct, frozen=True):
    """Hand a data trigger's pending input, or its absence, to the runs that it has requested."""

    unit: str
    trigger: int
    trigger_input: TriggerInput


class JudgeFinish(msgspec.Struct, frozen=True):
    """Record that a task's deadline has passed, or that a late task has finished.

    `at` is None if the task no longer has deadlines.
    """

    unit: str
    at: float | None
    since: float = 0.0  # the scheduled time of the run that was due; 0 if none was
    late: str = ""  # why it had not finished


class AddStandby(msgspec.Struct, frozen=True):
    """Add a temporary instance that serves a proxied service while the others are replaced."""

    unit: str
    instance: str


class UseAppliedConfig(msgspec.Struct, frozen=True):
    """Switch an instance from its previous configuration to the applied one."""

    instance: str


class RemoveInstance(msgspec.Struct, frozen=True):
    """Delete the entry of an instance that is no longer configured and has no runs left."""

    instance: str


class EnterWave(msgspec.Struct, frozen=True):
    """Activate the new release for the units up to this wave. All others use the old one."""

    app: str
    wave: int


class RollBack(msgspec.Struct, frozen=True):
    """Roll back a failed release, last wave first."""

    app: str
    reason: str


class PauseUpgrade(msgspec.Struct, frozen=True):
    """Pause an upgrade for an operator, because the new release has failed."""

    app: str
    reason: str


class NoteProgress(msgspec.Struct, frozen=True):
    """Store the progress of the current wave: the elapsed time and the tasks that have succeeded."""

    app: str
    spent_s: float
    tasks_done: frozenset[str]


class EndUpgrade(msgspec.Struct, frozen=True):
    """Finish an upgrade once all units of the app use the same release."""

    app: str


class UpdateTrial(msgspec.Struct, frozen=True):
    """Store the progress of a service's first run after its deployment. None: it has passed."""

    unit: str
    trial: Trial | None


class CloseRequest(msgspec.Struct, frozen=True):
    """Complete a request with its result."""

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
    | UpdateTrial
    | CloseRequest
)

# --- effects


class Spawn(msgspec.Struct, frozen=True):
    """Ask boot to start a run. Boot deduplicates by run ID."""

    run: str
    instance: str

    @property
    def id(self) -> str:
        return f"spawn:{self.run}"


class End(msgspec.Struct, frozen=True):
    """Ask boot to stop a run and its descendants. None selects the value given at spawn."""

    run: str
    signal: str | None = None
    grace_s: float | None = None

    @property
    def id(self) -> str:
        """A different signal or grace period makes a different effect."""
        return f"end:{self.run}:{self.signal}:{self.grace_s}"


class Signal(msgspec.Struct, frozen=True):
    """Send a signal for a request (`hw reload`)."""

    request: str
    instance: str
    run: str
    signal: str

    @property
    def id(self) -> str:
        return f"signal:{self.request}:{self.run}"


class ForgetRun(msgspec.Struct, frozen=True):
    """Let boot forget a run whose exit has been committed."""

    run: str

    @property
    def id(self) -> str:
        return f"release:{self.run}"


Effect = Spawn | End | Signal | ForgetRun
