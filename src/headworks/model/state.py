"""The runtime state: what is actually running, and what operators and triggers have requested.

`State` is a value: `core/fold.py` derives a new one from the previous state and an event. Its entries are small and
frozen. Each has its own key in the store (`codec.py`), and all changes of one turn are committed together.

Desired and actual state are always separate fields. Fields ending in `_at` are seconds since the epoch on a clock that
never jumps during the life of the system process (`Now.steady`). Only scheduled times use the wall clock.
"""

from collections.abc import MutableMapping
from enum import StrEnum
from typing import Any, Literal

import msgspec

from headworks.model.alarms.alerts import Alert
from headworks.model.alarms.controls import AlertControls
from headworks.model.cluster.remote_dependencies import Reached, RemoteUnits
from headworks.model.copy_on_write import TimerQueue, copy_of
from headworks.model.releases.releases import Deployment, Release
from headworks.model.scheduling.pools import PoolUse
from headworks.model.scheduling.trigger_input import RunInput, TriggerInput, WatchedInput
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.supervision.proxy import RunRoute


class Status(StrEnum):
    """The actual state of an instance. The transitions are in `core/supervision/lifecycle.py`."""

    INACTIVE = "inactive"  # not running, and no start is requested
    WAITING = "waiting"  # a requested start waits for a dependency or for its turn
    STARTING = "starting"
    READY = "ready"
    DEGRADED = "degraded"  # running, but its health check fails
    RELOADING = "reloading"
    STOPPING = "stopping"
    BACKOFF = "backoff"  # failed; restarts at a known time
    RETRYING = "retrying"  # failed too often; retried at long intervals and reported as a problem
    FAILED = "failed"  # failed; not restarted automatically
    DONE = "done"  # succeeded
    SKIPPED = "skipped"  # a start is requested, but a dependency has failed
    UNKNOWN = "unknown"  # boot is unreachable

    @property
    def phrase(self) -> str:
        """The state as the predicate of a sentence: `is ready`, `is in backoff`, `failed`."""
        irregular = {"failed": "failed", "backoff": "is in backoff", "unknown": "is in an unknown state"}
        return irregular.get(self.value, f"is {self.value}")


NOT_READY = "not ready yet: "  # prefix of the status of a run whose `ready:` probe fails
PLATFORM_START = "platform start"  # the cause of runs started by an on-start trigger


class Now(msgspec.Struct, frozen=True, omit_defaults=True):
    """The current time. `steady` is monotonic, for durations; `wall` is the wall clock, for schedules."""

    steady: float
    wall: float
    settles_at: float = 0.0  # steady; after a jump, the wall clock is not trusted until then
    is_stale: bool = False  # the machine booted with a wall clock that is still behind
    false_gap: tuple[float, float] | None = None  # wall; a step away from the synchronised time skipped these readings


class Exit(msgspec.Struct, frozen=True):
    """How a run ended. `known` is false when its exit code could not be read (boot had been killed)."""

    code: int | None = None
    signal: str | None = None  # "KILL", "TERM", …
    oom: bool = False
    known: bool = True
    cause: Literal["exit", "timeout", "watchdog", "health", "spawn", "resources", "records"] = "exit"
    detail: str = ""
    left: int = 0  # leftover processes that were terminated after the main one exited
    skipped: bool = False  # no program was started: its task has `skip`

    def __str__(self) -> str:
        """Describe the exit: `exited with status 1`, `killed by SIGTERM`, `timed out after 5 s`."""
        if self.skipped:
            return "skipped (`skip: true`), which counts as success"
        if self.cause in {"spawn", "records"}:
            return f"could not start: {self.detail}"
        if not self.known:
            text = f"exit status unknown ({self.detail or 'the boot process or the machine restarted'})"
        elif self.signal:
            text = f"killed by {'signal ' if self.signal.isdigit() else 'SIG'}{self.signal}" + (
                f" (out of memory{f': {self.detail}' if self.detail else ''})" if self.oom else ""
            )
        else:
            text = f"exited with status {self.code}"
            if self.left:
                text += f" ({self.left} leftover background process{'es' if self.left > 1 else ''} terminated)"
        if self.cause == "resources":
            return f"out of resources: {self.detail or text}"
        return text if self.cause == "exit" else self.detail or f"{text} ({self.cause})"


class Run(msgspec.Struct, frozen=True):
    """One execution of an instance; its id is `instance#number`."""

    id: str
    number: int
    cause: str  # why it was started, for display
    digest: str  # `digests.run_digest` of its spec
    platform_start: int
    intended_at: float
    nominal_at: float | None = None  # the scheduled time, wall clock
    request: str | None = None
    attempt: int = 1
    pid: int | None = None
    started_at: float | None = None
    ready_at: float | None = None
    status: str = ""  # its last STATUS= on the notify socket
    more_until: float = 0.0  # the deadline that it requested with EXTEND_TIMEOUT_USEC=
    stop_at: float | None = None  # when the stop was decided
    stop_cause: str = ""
    stop_kind: str = ""  # asked | timeout | watchdog | health
    stop_signal: str | None = None  # None: the spec's own
    is_over: bool = False  # boot has seen it exit, and reports the exit next
    is_last_try: bool = False  # it was stopped for good, so `retries` does not apply
    stop_problem: str = ""  # why its stop command did not end it
    exit: Exit | None = None
    ended_at: float | None = None
    ran_s: float | None = None
    ok: bool | None = None  # succeeded, by the unit's own criteria
    smoke_ok: bool | None = None  # whether it has passed the smoke tests of its release; None: not tested (yet)
    smoke: str = ""  # … and their responses
    version: str = ""  # the release that it was started from; empty for apps of platform.yaml
    trigger_input: TriggerInput | None = msgspec.field(default=None, name="footprint")  # its input records or files
    one_off: bool = False  # as in its `Start`
    again: str = ""  # as in its `Start`
    arguments: tuple[str, ...] = ()  # as in its `Start`
    after: tuple[str, ...] = ()  # as in its `Start`
    pool: str = ""  # in which it holds a slot
    route: RunRoute | None = None  # for a service with `proxy:`
    retest: Literal["", "due", "failed"] = ""  # behind the proxy: smoke tests that have changed since it passed them

    @property
    def is_draining(self) -> bool:
        """Whether its stop signal waits for the proxy. A run that has failed or is being killed does not drain."""
        has_traffic = self.route is not None and bool(self.smoke_ok) and not self.route.drained
        return has_traffic and self.stop_kind == "asked" and self.stop_signal != "KILL"

    @property
    def input(self) -> RunInput:
        """The input that another run needs to repeat this one."""
        return RunInput(self.id, self.nominal_at, self.trigger_input, self.arguments, self.after)


class Start(msgspec.Struct, frozen=True):
    """A requested start that is still queued."""

    cause: str
    at: float
    nominal_at: float | None = None
    request: str | None = None
    attempt: int = 1
    not_before_at: float | None = None
    replace: Literal["no", "stop", "kill"] = "no"  # how to end the active run in favour of this one
    deadline_at: float | None = None  # dropped if it has not started by then
    trigger_input: TriggerInput | None = msgspec.field(default=None, name="footprint")  # its input records or files
    one_off: bool = False  # requested by an `after` or `change` trigger, which will not repeat it
    again: str = ""  # the earlier run whose input it repeats
    arguments: tuple[str, ...] = ()  # from its request; appended to the command
    after: tuple[str, ...] = ()  # the runs of other units that an `after` trigger has waited for
    when_settled: bool = False  # replace the active run only once all dependencies are satisfied
    has_new_input: bool = False  # no run has received its input yet, so dropping it returns the input to the trigger


class Instance(msgspec.Struct, frozen=True):
    """The desired and actual state of one instance of a unit."""

    name: str
    unit: str  # full name of its unit
    up: bool = False  # desired: the service should run, unless it is held
    held: bool = False  # desired: held by an operator; nothing starts it until `unhold`
    status: Status = msgspec.field(default=Status.INACTIVE, name="found")
    reason: str = "never started"
    since_at: float = 0.0
    number: int = 0  # of its newest run
    run: Run | None = None  # the active or imminent run
    last: Run | None = None  # the last finished run
    starts: tuple[Start, ...] = ()  # queued, in order
    failures: int = 0  # consecutive
    recent: tuple[float, ...] = ()  # times of the latest failures, within the restart interval
    restarts: int = 0  # starts that followed a failure, since the platform start
    again_at: float | None = None  # when the backoff ends
    healthy: bool = True
    bad_probes: int = 0
    keeps: str = ""  # digest of the previous spec that it uses until its update; empty: the applied one
    claims: tuple[
        str, ...
    ] = ()  # resources that it occupies between its removal and its exit (core/supervision/renamed_units.py)
    oom_kills: int = 0


class Pause(msgspec.Struct, frozen=True):
    """Who paused a unit's triggers, when and why.

    With `everything`, the pause covers all units, including those that gain a schedule later.
    """

    by: str
    at: float
    reason: str = ""
    everything: bool = False


class RunHistory(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a time trigger must not repeat after the clock was set back (core/scheduling/clock_steps.py)."""

    ranges: tuple[tuple[float, float], ...] = ()  # first and last of each series of started occurrences, in order
    former_cursors: tuple[float, ...] = ()  # from which the cursor was moved back


class TriggerState(msgspec.Struct, frozen=True):
    """The persistent state of a unit's triggers. `seen` maps `<trigger index>:<instance name>` to run IDs."""

    unit: str
    platform_start: int = 0  # the last one for which on-start fired
    cursors: dict[str, float] = {}  # by trigger index: all occurrences up to this time are recorded
    seen: dict[str, str] = {}
    paused_until: float | None = None  # wall clock; time triggers skip, the others wait
    booked: dict[str, float] = {}  # request ID: the requested wall-clock time (`hw run --at`)
    judged_until: float | None = None  # `finish_by`: all deadlines up to this time are recorded
    late: str = ""  # the missed deadline, and why it was missed
    late_since: float = 0.0  # a run that succeeds after this time clears `late`
    watched_files: str = ""  # the last digest of the files in `watch:`
    watched: dict[str, WatchedInput] = {}  # by trigger index, for `data` and `file` triggers
    pause: Pause | None = None  # details of the pause that lasts until `paused_until`
    tenure: str = ""  # of a movable task: this node's period of ownership (core/cluster/task_records.py)
    untold: dict[
        str, Reached
    ] = {}  # its runs that are not yet published to other nodes (core/cluster/remote_dependencies.py)
    heard: dict[str, str] = {}  # runs of other units that it has handled, for `after` or `follow`
    histories: dict[str, RunHistory] = {}  # by trigger index


REQUEST_TTL = 16  # the maximum length of a chain of requests that cause each other

Verb = Literal["start", "stop", "restart", "reload", "run", "hold", "unhold", "pause", "resume", "backfill", "cancel"]


class Request(msgspec.Struct, frozen=True):
    """A requested change. It stays open until it is fulfilled or has failed."""

    id: str
    verb: Verb | Literal["apply"]  # applying a configuration is a request that completes at once
    targets: tuple[str, ...]  # instance names
    by: str  # a user, "system", a session
    at: float
    args: dict[str, Any] = {}
    status: Literal["open", "done", "failed"] = "open"
    result: str = ""
    ended_at: float | None = None
    runs: dict[str, int] = {}  # instance: its latest run number at the time of the request
    ended: int = 0  # runs that it caused and that succeeded …
    failed: int = 0  # … or failed
    taken_back: int = 0  # starts that were cancelled while queued
    parent: str | None = None  # the request that caused it, through a trigger or from one of its runs
    ancestors: tuple[str, ...] = ()  # nearest first
    ttl: int = REQUEST_TTL  # one less than its parent's; below 0, the request is not executed
    deadline_at: float | None = None  # it fails if it is still open by then


def request_chain(id: str, ttl: int, ancestors: tuple[str, ...]) -> str:
    """The value of HEADWORKS_REQUEST for a request's runs, which makes their requests its children."""
    return " ".join([id, str(ttl - 1), *ancestors])


class Dependents(msgspec.Struct, frozen=True):
    """Reverse dependencies, derived from the spec: full unit name → names to check when its instances change."""

    dependents: dict[str, tuple[str, ...]] = {}
    followers: dict[str, tuple[str, ...]] = {}
    restarted_with: dict[str, tuple[str, ...]] = {}  # units that `follow` this one
    ranks: dict[str, int] = {}  # full unit name: higher ones stop first
    digests: dict[str, str] = {}  # full unit name: `digests.run_digest` of its spec
    with_platform: frozenset[str] = frozenset()  # units that start with the platform, also `after` others that do


class PreviousSpec(msgspec.Struct, frozen=True):
    """An earlier configuration of a unit, kept while one of its instances uses it."""

    unit: UnitSpec
    root: str = ""  # the directory of platform.yaml at that time
    rejected: str = ""  # how the applied spec failed in an instance that was since reverted; keeps the update stopped


class UnitLease(msgspec.Struct, frozen=True):
    """This node's lease on a unit.

    `token` is the fencing token. It is 0 without the lease, and `reason` explains why. `is_elsewhere` means that
    another node holds it.
    """

    token: int = 0
    reason: str = ""
    is_elsewhere: bool = False


class State(msgspec.Struct):
    """The complete state of a node. `codec.py` lists the stored fields; all others exist only in memory."""

    spec: PlatformSpec | None = None
    platform_start: int = 0
    instances: MutableMapping[str, Instance] = {}
    trigger_states: MutableMapping[str, TriggerState] = {}
    requests: dict[str, Request] = {}
    shutting_down: bool = False  # boot has begun the ordered shutdown
    timers: TimerQueue = msgspec.field(default_factory=TimerQueue)  # names to re-evaluate later (steady)
    restart_budget: float = 200.0  # token bucket for restarts after failures; negative while restarts wait
    restart_budget_at: float = 0.0
    index: Dependents = Dependents()
    retired: dict[str, int] = {}  # removed instance: its last run number, so that run IDs are never reused
    rolling: set[str] = set()  # units whose instances may wait for each other's update or restart
    previous: dict[str, dict[str, PreviousSpec]] = {}  # full unit name → `digests.run_digest` → earlier configuration
    incomplete_targets: dict[str, int] = {}  # open request → position of an incomplete target
    deployments: dict[str, Deployment] = {}  # apps that were deployed; all others come from platform.yaml
    releases: dict[str, Release] = {}  # by `Release.id`
    alerts: dict[str, Alert] = {}  # open alerts, by subject
    awaited: dict[str, str] = {}  # upgrading app → an instance that blocks its current wave
    leases: dict[str, UnitLease] = {}  # of movable units
    pools: dict[str, PoolUse] = {}  # by name
    elsewhere: RemoteUnits = RemoteUnits()  # dependencies on other nodes
    claim_holders: dict[str, list[str]] = {}  # removed instances by their `claims`; replaced, never modified
    alert_controls: AlertControls = AlertControls()

    def copy(self) -> State:
        """Return a copy that shares the frozen entries."""
        return State(
            self.spec, self.platform_start, copy_of(self.instances), copy_of(self.trigger_states), dict(self.requests),
            self.shutting_down, self.timers.copy(), self.restart_budget, self.restart_budget_at, self.index,
            dict(self.retired), set(self.rolling), dict(self.previous), dict(self.incomplete_targets),
            dict(self.deployments), dict(self.releases),
            dict(self.alerts), dict(self.awaited), dict(self.leases), dict(self.pools), self.elsewhere,
            self.claim_holders, self.alert_controls,
        )  # fmt: skip

    def unit(self, name: str) -> UnitSpec | None:
        """The spec for a unit or instance name; None if the unit is no longer configured."""
        if self.spec is None:
            return None
        spec = self.spec.units.get(name)
        if spec is None:
            instance = self.instances.get(name)
            spec = self.spec.units.get(instance.unit) if instance else None
        return spec

    def next_digest(self, instance: Instance) -> str:
        """The digest of the configuration for the next run of an instance."""
        kept = instance.keeps in self.previous.get(instance.unit, ())
        return instance.keeps if kept else self.index.digests.get(instance.unit, "")

    def spec_of(self, instance: Instance) -> UnitSpec | None:
        """The spec of an instance's current run, or of its next run; None when its unit is no longer configured.
        Of a previous spec's dependencies, only those that the applied spec has, too, still count.
        """
        spec, previous = (
            self.spec.units.get(instance.unit) if self.spec is not None else None,
            self._previous_spec(instance),
        )
        if spec is None or previous is None:
            return spec
        needs = {name: condition for name, condition in previous.unit.depends_on.items() if name in spec.depends_on}
        return (
            previous.unit
            if needs == previous.unit.depends_on
            else msgspec.structs.replace(previous.unit, depends_on=needs)
        )

    def platform_of(self, instance: Instance) -> PlatformSpec | None:
        """The configuration that belongs to `spec_of`, limited to the parts that runs get."""
        previous = self._previous_spec(instance)
        return (
            self.spec
            if self.spec is None or previous is None
            else msgspec.structs.replace(self.spec, root=previous.root)
        )

    def _previous_spec(self, instance: Instance) -> PreviousSpec | None:
        digest = instance.run.digest if instance.run is not None else self.next_digest(instance)
        return self.previous.get(instance.unit, {}).get(digest)
