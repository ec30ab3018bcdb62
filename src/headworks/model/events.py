"""The input of the control loop, named in the past tense.

The host, operators and programs report events, and `core/fold.py` applies them to the state. They may arrive late,
twice, or for runs that ended long ago, so folding is idempotent. `HistoryEvent` is the human-readable log behind `hw
events` and `hw why`.
"""

from typing import Any, Literal

import msgspec

from headworks.model.alarms.alerts import AlertAcknowledged, AlertsSeen
from headworks.model.alarms.controls import AlertControlsChanged
from headworks.model.cluster.leases import TaskRecord
from headworks.model.cluster.placement import Here
from headworks.model.cluster.remote_dependencies import RemoteUnits
from headworks.model.recipes.provisions import Client
from headworks.model.releases.releases import Release, SourceCheck
from headworks.model.scheduling.trigger_input import InputItem, MovedMarks, RunInput
from headworks.model.scheduling.triggers import Data, File
from headworks.model.specs import PlatformSpec, UnitSpec, Watch
from headworks.model.state import Exit, Request
from headworks.model.supervision.proxy import PortAssigned, RunDrained, RunRouted


class BootSeen(msgspec.Struct, frozen=True):
    """Boot listed its runs.

    `alive` maps run IDs to PIDs. `ended` lists the finished runs that boot still remembers, whose exits follow as
    events. In a restored home, `restored_start` is the platform start during which the backup was made.
    """

    platform_start: int
    alive: dict[str, int]
    ended: tuple[str, ...] = ()
    restored_start: int | None = None
    without_process: tuple[str, ...] = ()  # listed runs without a PID: they never started, or a reboot interrupted them


class BootLost(msgspec.Struct, frozen=True):
    """Boot does not respond, so its last report may be stale."""


class ShutdownBegan(msgspec.Struct, frozen=True):
    """Boot is stopping all units in order. Nothing is started any more."""


class ClockSet(msgspec.Struct, frozen=True):
    """The wall clock jumped, because it was set or the machine resumed from suspend."""

    by_s: float


class ConfigApplied(msgspec.Struct, frozen=True):
    """A configuration became the desired state. `request` is the stored request for it."""

    spec: PlatformSpec
    by: str = "system"
    request: Request | None = None
    rolls_back: bool = False  # restores an earlier configuration; the current one is not reapplied automatically


class Requested(msgspec.Struct, frozen=True):
    """An operator or a program requested a change. `input`: the input of an earlier run, for the requested run."""

    request: Request
    input: RunInput | None = None


class RecordsArchived(msgspec.Struct, frozen=True):
    """The history and all completed requests were archived under this name."""

    name: str
    by: str


class RunStarted(msgspec.Struct, frozen=True):
    """The process exists. `started_at` is boot's clock."""

    run: str
    pid: int
    started_at: float


class RunReady(msgspec.Struct, frozen=True):
    """The run passed its readiness check."""

    run: str
    how: str = ""


class LoadFailed(msgspec.Struct, frozen=True):
    """A restored dump could not be loaded into the run, which therefore fails."""

    run: str
    reason: str


class RunStatus(msgspec.Struct, frozen=True):
    """The run sent `STATUS=` on its notify socket."""

    run: str
    text: str


class RunNotified(msgspec.Struct, frozen=True):
    """The run sent another `sd_notify` message. `value` is the new deadline (`extended`) or PID (`mainpid`)."""

    run: str
    word: Literal["reloading", "stopping", "extended", "mainpid"]
    value: float = 0.0


class RunEnded(msgspec.Struct, frozen=True):
    """The run's process and all its descendants have exited, or it could not be spawned.

    `lease_is_over` means that boot killed it because its lease expired.
    """

    run: str
    exit: Exit
    ran_s: float = 0.0
    survivors_killed: int = 0
    lease_is_over: bool = False


class StopEscalated(msgspec.Struct, frozen=True):
    """The run outlasted its grace period and was killed."""

    run: str


class StopCommandFailed(msgspec.Struct, frozen=True):
    """The stop command failed to end the run, which now receives the stop signal."""

    run: str
    problem: str


class WatchdogMissed(msgspec.Struct, frozen=True):
    """The run missed its watchdog deadline, or triggered the watchdog itself (`asked`)."""

    run: str
    asked: bool = False
    misses: int = 1  # consecutive


class ProbeCompleted(msgspec.Struct, frozen=True):
    """A health check finished. `detail` is a status line, an error or the tail of its output."""

    run: str
    ok: bool
    detail: str = ""


class SignalSent(msgspec.Struct, frozen=True):
    """A requested signal was delivered, or failed with `error`."""

    request: str
    instance: str
    error: str = ""


class RestartWaitEnded(msgspec.Struct, frozen=True):
    """The preceding nodes of a rolling restart have finished. A `failure` cancels the restart on this node."""

    request: str
    failure: str = ""


class EntryChanged(msgspec.Struct, frozen=True):
    """A store entry that a `change` trigger watches was written or deleted."""

    key: str
    revision: int


class PrefixWatched(msgspec.Struct, frozen=True):
    """A watch on a prefix was established. Only later revisions count as changes."""

    prefix: str
    revision: int


class FilesChanged(msgspec.Struct, frozen=True):
    """The files that a service watches have settled with this digest.

    `names` lists those that changed since the last report, if known. `at` is the time of the last change (wall clock).
    """

    unit: str
    watch: Watch  # the settings that the watcher used
    digest: str
    at: float
    names: tuple[str, ...] = ()


class UpgradeRequested(msgspec.Struct, frozen=True):
    """A deployment or rollback (`is_back`) to release `number` was requested.

    `release` is set if the release is new. A rollback to 0 leaves the app without a release. `rejects_current`: the
    release that this node runs has failed on another node.
    """

    app: str
    number: int
    request: Request
    release: Release | None = None
    is_back: bool = False
    rejects_current: bool = False


class ReleasePrepared(msgspec.Struct, frozen=True):
    """A release of a cluster app is ready to run here. `release.number` comes from the cluster store."""

    release: Release


class AssignmentApplied(msgspec.Struct, frozen=True):
    """This node was assigned these instances of an app, by unit name within the app.

    A node that does not have the app activates the release at once, without waves, because other nodes
    already run it. Instances that are new here do not start if the app is `held`, or if they are in `came_held` or
    `came_stopped`. Those in `came_started` start without a trigger. New services run their smoke tests, except those in
    `came_verified`; a failure of those in `came_untested` rolls the release back.
    """

    app: str
    number: int
    units: dict[str, Here]
    held: bool = False
    came_held: tuple[str, ...] = ()
    came_stopped: tuple[str, ...] = ()
    came_started: tuple[str, ...] = ()
    came_untested: tuple[str, ...] = ()
    came_verified: tuple[str, ...] = ()


class UnitLeased(msgspec.Struct, frozen=True):
    """This node acquired the lease of a unit. For `token`, see `UnitLease`.

    `tenure` applies to tasks, and `record` is the state left by the previous holder.
    """

    unit: str
    token: int
    tenure: str = ""
    record: TaskRecord | None = None


class LeaseLost(msgspec.Struct, frozen=True):
    """This node lost or failed to acquire the lease of a unit. `is_elsewhere`: another node holds it."""

    unit: str
    reason: str
    is_elsewhere: bool = False


class StartWithheld(msgspec.Struct, frozen=True):
    """A run was withheld just before its spawn. Its start returns to the queue."""

    run: str
    reason: str


class ReplicaChanged(msgspec.Struct, frozen=True):
    """The units that this node has for a replicated service. `platform` names a node without a configuration."""

    service: str
    units: dict[str, UnitSpec]
    platform: str


class RemoteClientsSeen(msgspec.Struct, frozen=True):
    """The units of cluster apps that need accounts on this node's services."""

    clients: tuple[Client, ...]


class RemoteUnitsSeen(msgspec.Struct, frozen=True):
    """A complete snapshot of this node's dependencies on other nodes."""

    elsewhere: RemoteUnits


class ReachedPublished(msgspec.Struct, frozen=True):
    """These runs of a unit, given by `Reached.id`, were published to the cluster store."""

    unit: str
    ids: tuple[str, ...]


class UpgradeControlled(msgspec.Struct, frozen=True):
    """An operator paused, resumed or cancelled an upgrade. Cancelling rolls it back."""

    app: str
    word: Literal["pause", "resume", "cancel"]
    by: str


class ReleaseMarked(msgspec.Struct, frozen=True):
    """A user protected a release from pruning, or removed the protection."""

    app: str
    number: int
    kept: bool


class ReleasesRebuilt(msgspec.Struct, frozen=True):
    """The set of an app's releases that are being rebuilt or are damaged has changed. `text`: for the event log."""

    app: str
    blocked: dict[str, str]
    text: str


class SmokeTested(msgspec.Struct, frozen=True):
    """A run passed the smoke tests of its release, or failed one. `detail` is the response."""

    run: str
    ok: bool
    detail: str = ""


class SourcesChecked(msgspec.Struct, frozen=True):
    """The check of an upgrade's sources has begun, progressed or ended."""

    app: str
    request: str
    check: SourceCheck


class DataArrived(msgspec.Struct, frozen=True):
    """The source of a `data` or `file` trigger was scanned. The first scan only sets the baseline."""

    unit: str
    trigger: Data | File  # as the scanner saw it; results for an outdated trigger are ignored
    found: tuple[InputItem, ...] = ()
    places: dict[str, tuple[int, int]] = {}  # topics: the scanned offset range of each partition
    gone: tuple[str, ...] = ()  # partitions of a recreated topic; marks of deleted files
    cut: dict[str, int] = {}  # partitions that were truncated at this offset
    put_away: MovedMarks | None = None  # files: marks that have moved to a file


class HistoryEvent(msgspec.Struct, frozen=True):
    """One entry of the platform's event log. `kind` is a stable, documented identifier."""

    kind: str
    about: str  # instance, unit, request id, or "platform"
    at: float
    text: str
    data: dict[str, Any] = {}


Event = (
    BootSeen | BootLost | ShutdownBegan | ClockSet | ConfigApplied | Requested | RunStarted | RunReady | RunStatus
    | RunEnded | StopEscalated | StopCommandFailed | WatchdogMissed | ProbeCompleted | SignalSent | EntryChanged
    | PrefixWatched | FilesChanged | RunNotified | RecordsArchived | DataArrived | HistoryEvent | LoadFailed
    | UpgradeRequested | UpgradeControlled | ReleasePrepared | AssignmentApplied | ReleaseMarked | ReleasesRebuilt
    | PortAssigned | RunRouted | RunDrained
    | SmokeTested | AlertsSeen | AlertAcknowledged | AlertControlsChanged | UnitLeased | LeaseLost | StartWithheld
    | RemoteUnitsSeen | ReachedPublished
    | RemoteClientsSeen
    | ReplicaChanged
    | RestartWaitEnded
    | SourcesChecked
)  # fmt: skip


def is_shared_alert(data: dict[str, Any]) -> bool:
    """Whether a `HistoryEvent` is of an alert that every server records: on the whole cluster, or on another node."""
    return data.get("shared") is True
