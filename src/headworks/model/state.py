"""What is known: the *found* side, with what people and triggers asked for beside it.

`State` is a value: `core/fold.py` makes a new one from an old one and what happened. Its entries are frozen and
small, each written to the store under a key of its own (`codec.py`), all that one turn changed in one commit.

*wanted* and *found* are two fields and never mixed. Instants `_at` are seconds since the epoch on a clock that is
not moved while the system process lives (`Now.steady`); only nominal instants of schedules are wall clock.
"""

from __future__ import annotations

from collections.abc import MutableMapping
from enum import StrEnum
from typing import Any, Literal

import msgspec

from headworks.model.alerts import Alert
from headworks.model.copy_on_write import TimerQueue, copy_of
from headworks.model.pools import PoolUse
from headworks.model.proxy import RunRoute
from headworks.model.releases import Deployment, Release
from headworks.model.remote_dependencies import Reached, RemoteUnits
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.trigger_input import RunInput, TriggerInput, WatchedInput


class Status(StrEnum):
    """What an instance is doing, in one word (the diagram: `core/supervision/lifecycle.py`)."""

    INACTIVE = "inactive"  # nothing runs, nothing is asked for
    WAITING = "waiting"  # a start is asked for and waits: for a dependency, or its turn
    STARTING = "starting"
    READY = "ready"
    DEGRADED = "degraded"  # runs, but its health probe fails
    RELOADING = "reloading"
    STOPPING = "stopping"
    BACKOFF = "backoff"  # failed, will be started again at a known instant
    RETRYING = "retrying"  # failed too often: tried again rarely, loudly
    FAILED = "failed"  # ended badly, nothing follows by itself
    DONE = "done"  # ended well
    SKIPPED = "skipped"  # a start is asked for, but what it depends on has failed
    UNKNOWN = "unknown"  # boot cannot be asked

    @property
    def phrase(self) -> str:
        """The state as the predicate of a sentence: `is ready`, `is in backoff`, `failed`."""
        irregular = {"failed": "failed", "backoff": "is in backoff", "unknown": "is in an unknown state"}
        return irregular.get(self.value, f"is {self.value}")


NOT_READY = "not ready yet: "  # prefix of the status of a run whose `ready:` probe fails
PLATFORM_START = "platform start"  # the cause of what an on-start trigger starts


class Now(msgspec.Struct, frozen=True, omit_defaults=True):
    """This instant. `steady` never jumps (for durations), `wall` is what clocks on walls show (for schedules)."""

    steady: float
    wall: float
    settles_at: float = 0.0  # steady; until then the wall clock is in doubt, because it has jumped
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
    left: int = 0  # processes that outlived the main one, and were ended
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
    cause: str  # why it was started, for people
    digest: str  # `specs.run_digest` of what it was given
    platform_start: int
    intended_at: float
    nominal_at: float | None = None  # the schedule's instant, wall clock
    request: str | None = None
    attempt: int = 1
    pid: int | None = None
    started_at: float | None = None
    ready_at: float | None = None
    status: str = ""  # its own words (STATUS= on the notify socket)
    more_until: float = 0.0  # it has asked for time until then (EXTEND_TIMEOUT_USEC=)
    stop_at: float | None = None  # when the stop was decided
    stop_cause: str = ""
    stop_kind: str = ""  # asked | timeout | watchdog | health
    stop_signal: str | None = None  # None: the spec's own
    is_over: bool = False  # boot remembers its end, and tells it next
    is_last_try: bool = False  # it was ended for good: its `retries` do not apply
    stop_problem: str = ""  # why its stop command did not end it
    exit: Exit | None = None
    ended_at: float | None = None
    ran_s: float | None = None
    ok: bool | None = None  # ended well, by the unit's own rules
    smoke_ok: bool | None = None  # whether it has passed the smoke tests of its release; None: not tested (yet)
    smoke: str = ""  # … and the answers
    version: str = ""  # the release in whose folder it was started; empty for apps of platform.yaml
    trigger_input: TriggerInput | None = msgspec.field(default=None, name="footprint")  # the records or files it is for
    one_off: bool = False  # as in its `Start`
    again: str = ""  # as in its `Start`
    arguments: tuple[str, ...] = ()  # as in its `Start`
    after: tuple[str, ...] = ()  # as in its `Start`
    pool: str = ""  # in which it was given a slot
    route: RunRoute | None = None  # for a service with `proxy:`

    @property
    def is_draining(self) -> bool:
        """Whether its stop signal waits for the proxy. A run that has failed or is being killed does not drain."""
        has_traffic = self.route is not None and bool(self.smoke_ok) and not self.route.drained
        return has_traffic and self.stop_kind == "asked" and self.stop_signal != "KILL"

    @property
    def input(self) -> RunInput:
        """What another run needs to do the same work."""
        return RunInput(self.id, self.nominal_at, self.trigger_input, self.arguments, self.after)


class Start(msgspec.Struct, frozen=True):
    """A start that was asked for and has not happened yet."""

    cause: str
    at: float
    nominal_at: float | None = None
    request: str | None = None
    attempt: int = 1
    not_before_at: float | None = None
    replace: Literal["no", "stop", "kill"] = "no"  # the living run makes room for this one
    deadline_at: float | None = None  # given up if it could not start by then
    trigger_input: TriggerInput | None = msgspec.field(default=None, name="footprint")  # the records or files it is for
    one_off: bool = False  # requested by an `after` or `change` trigger, which will not repeat it
    again: str = ""  # the earlier run whose input it gets, by request
    arguments: tuple[str, ...] = ()  # of its request, behind those of the command
    after: tuple[str, ...] = ()  # the runs of other units that an `after` trigger has waited for
    when_settled: bool = False  # the living run makes room once all that its unit depends on is as it should be
    has_new_input: bool = False  # no run has had its records or files: if it is dropped, its trigger gets them back


class Instance(msgspec.Struct, frozen=True):
    """All that is known of one instance of a unit."""

    name: str
    unit: str  # full name of its unit
    up: bool = False  # wanted: a service is to run (once it is free, when it is held)
    held: bool = False  # wanted: an operator's hold; nothing starts it but `unhold`
    status: Status = msgspec.field(default=Status.INACTIVE, name="found")
    reason: str = "never started"
    since_at: float = 0.0
    number: int = 0  # of its newest run
    run: Run | None = None  # the one that lives, or is about to
    last: Run | None = None  # the one that ended last
    starts: tuple[Start, ...] = ()  # asked for, in order
    failures: int = 0  # in a row
    recent: tuple[float, ...] = ()  # instants of the newest failures, within the restart interval
    restarts: int = 0  # starts that followed a failure, since the platform start
    again_at: float | None = None  # a back-off ends
    healthy: bool = True
    bad_probes: int = 0
    keeps: str = ""  # digest of the previous spec that it uses until its update; empty: the applied one
    claims: tuple[
        str, ...
    ] = ()  # resources that it occupies between its removal and its exit (core/supervision/renamed_units.py)
    oom_kills: int = 0


class Pause(msgspec.Struct, frozen=True):
    """Who paused the schedules and triggers of a unit, when, and why. `everything`: those of all units at once; units
    that get schedules meanwhile are paused, too.
    """

    by: str
    at: float
    reason: str = ""
    everything: bool = False


class RunHistory(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a time trigger must not repeat after the clock was set back (core/scheduling/clock_steps.py)."""

    ranges: tuple[tuple[float, float], ...] = ()  # first and last of consecutive instants that were started, in order
    former_cursors: tuple[float, ...] = ()  # from which the cursor was moved back


class TriggerState(msgspec.Struct, frozen=True):
    """What the triggers of a unit remember. Keys of `seen`: `<trigger index>:<instance name>`, values: run ids."""

    unit: str
    platform_start: int = 0  # on-start fired for this one
    cursors: dict[str, float] = {}  # trigger index: every instant up to here is on record
    seen: dict[str, str] = {}
    paused_until: float | None = None  # wall clock; time triggers skip, the others wait
    booked: dict[str, float] = {}  # request id: the wall clock instant it asked for (`hw run --at`)
    judged_until: float | None = None  # `finish_by`: every time up to here is on record
    late: str = ""  # by when it should have finished, and why it had not
    late_since: float = 0.0  # a run that ends well after this makes up for it
    watched_files: str = ""  # how the files of `watch:` looked last
    watched: dict[str, WatchedInput] = {}  # trigger index: what a `data` or `file` trigger has found
    pause: Pause | None = None  # what is known of the pause until `paused_until`
    tenure: str = ""  # of a task that may move: since when this node has it (core/cluster/task_records.py)
    untold: dict[
        str, Reached
    ] = {}  # its runs that other nodes have not been told of (core/cluster/remote_dependencies.py) …
    heard: dict[str, str] = {}  # … and those of other units that it has answered: with `after`, or with `follow`
    histories: dict[str, RunHistory] = {}  # by trigger index


REQUEST_TTL = 16  # how many requests in a row may follow from each other

Verb = Literal["start", "stop", "restart", "reload", "run", "hold", "unhold", "pause", "resume", "backfill", "cancel"]


class Request(msgspec.Struct, frozen=True):
    """A requested change. It stays open until it is fulfilled or has failed."""

    id: str
    verb: Verb | Literal["apply"]  # a configuration that was applied is a request, too: one that is over at once
    targets: tuple[str, ...]  # instance names
    by: str  # a user, "system", a session
    at: float
    args: dict[str, Any] = {}
    status: Literal["open", "done", "failed"] = "open"
    result: str = ""
    ended_at: float | None = None
    runs: dict[str, int] = {}  # instance: the number of its newest run when this was asked
    ended: int = 0  # runs it caused that ended well …
    failed: int = 0  # … and badly
    taken_back: int = 0  # starts that were cancelled before their turn came
    parent: str | None = None  # the request that it follows from: a trigger saw what that one did, or it asked itself
    ancestors: tuple[str, ...] = ()  # the parent, its parent, …: the nearest first
    ttl: int = REQUEST_TTL  # so many more may follow from it; one less than its parent's, and below 0 it is not done
    deadline_at: float | None = None  # given up when it is not over by then


def request_chain(id: str, ttl: int, ancestors: tuple[str, ...]) -> str:
    """The HEADWORKS_REQUEST of a program that runs for a request: what it asks for becomes a child of that request."""
    return " ".join([id, str(ttl - 1), *ancestors])


class Dependents(msgspec.Struct, frozen=True):
    """Reverse dependencies, derived from the spec: full unit name → names to check when its instances change."""

    dependents: dict[str, tuple[str, ...]] = {}
    followers: dict[str, tuple[str, ...]] = {}
    restarted_with: dict[str, tuple[str, ...]] = {}  # units that `follow` this one
    ranks: dict[str, int] = {}  # full unit name: higher ones stop first
    digests: dict[str, str] = {}  # full unit name: `specs.run_digest` of its spec
    with_platform: frozenset[str] = frozenset()  # units that start with the platform, also `after` others that do


class PreviousSpec(msgspec.Struct, frozen=True):
    """An earlier configuration of a unit, kept while one of its instances uses it."""

    unit: UnitSpec
    root: str = ""  # the folder of platform.yaml at that time
    rejected: str = ""  # how the applied one failed in an instance that no longer has it: the update stays stopped


class UnitLease(msgspec.Struct, frozen=True):
    """Whether this node may start a unit that one node at a time may start. `token`: grows from holder to holder; 0: it
    may not, for this reason. `is_elsewhere`: because another node has the unit.
    """

    token: int = 0
    reason: str = ""
    is_elsewhere: bool = False


class State(msgspec.Struct):
    """Everything that is known. `due`, `index` and what stands below it are derived, and never written down."""

    spec: PlatformSpec | None = None
    platform_start: int = 0
    instances: MutableMapping[str, Instance] = {}
    trigger_states: MutableMapping[str, TriggerState] = {}
    requests: dict[str, Request] = {}
    shutting_down: bool = False  # boot has begun the ordered shutdown
    timers: TimerQueue = msgspec.field(default_factory=TimerQueue)  # names to look at again later (steady)
    restart_budget: float = 200.0  # restarts after failures that the machine makes at once; below 0: so many wait
    restart_budget_at: float = 0.0
    index: Dependents = Dependents()
    retired: dict[str, int] = {}  # removed instance: number of its last run; no two runs ever have one id
    rolling: set[str] = set()  # units whose instances may wait for each other's update or restart
    previous: dict[str, dict[str, PreviousSpec]] = {}  # full unit name → `specs.run_digest` → earlier configuration
    incomplete_targets: dict[str, int] = {}  # open request → position of an incomplete target
    deployments: dict[str, Deployment] = {}  # apps that were deployed; all others come from platform.yaml
    releases: dict[str, Release] = {}  # by `Release.id`
    alerts: dict[str, Alert] = {}  # open ones, by what they are about
    awaited: dict[str, str] = {}  # app that is upgraded → an instance without which its wave cannot pass
    leases: dict[str, UnitLease] = {}  # of units that may move, as long as this process lives
    pools: dict[str, PoolUse] = {}  # by name
    elsewhere: RemoteUnits = RemoteUnits()  # awaited units of other nodes, as long as this process lives
    claim_holders: dict[str, list[str]] = {}  # removed instances by their `claims`; replaced, never modified

    def copy(self) -> State:
        """A new value that shares the entries (they are frozen)."""
        return State(
            self.spec, self.platform_start, copy_of(self.instances), copy_of(self.trigger_states), dict(self.requests),
            self.shutting_down, self.timers.copy(), self.restart_budget, self.restart_budget_at, self.index,
            dict(self.retired), set(self.rolling), dict(self.previous), dict(self.incomplete_targets),
            dict(self.deployments), dict(self.releases),
            dict(self.alerts), dict(self.awaited), dict(self.leases), dict(self.pools), self.elsewhere,
            self.claim_holders,
        )  # fmt: skip

    def unit(self, name: str) -> UnitSpec | None:
        """The spec of an instance's or unit's unit; None when it is no longer in the configuration."""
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
        spec, before = self.spec.units.get(instance.unit) if self.spec is not None else None, self._before(instance)
        if spec is None or before is None:
            return spec
        needs = {name: condition for name, condition in before.unit.depends_on.items() if name in spec.depends_on}
        return (
            before.unit if needs == before.unit.depends_on else msgspec.structs.replace(before.unit, depends_on=needs)
        )

    def platform_of(self, instance: Instance) -> PlatformSpec | None:
        """The configuration that belongs to `spec_of`, limited to the parts that runs get."""
        before = self._before(instance)
        return (
            self.spec if self.spec is None or before is None else msgspec.structs.replace(self.spec, root=before.root)
        )

    def _before(self, instance: Instance) -> PreviousSpec | None:
        digest = instance.run.digest if instance.run is not None else self.next_digest(instance)
        return self.previous.get(instance.unit, {}).get(digest)
