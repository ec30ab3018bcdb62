"""The entries of the cluster store that assign the instances of cluster apps to nodes.

    /app/APP/release/NUMBER   ClusterRelease   written once, by the node that built the release
    /app/APP/wanted           Wanted           the latest request, by the node that received it
    /app/APP/hold             Hold             the same for `hw app stop` and `hw app start`
    /app/APP/state            ClusterApp       progress, by the leader
    /share/NODE/apps          NodeAssignment   desired state of a node, by the leader
    /report/NODE              NodeReport       actual state, by the node

Nodes may run different versions of Headworks. A node that reads an unknown field keeps its current assignment and
reports that. Otherwise it could start a singleton as an ordinary unit.

Other entries below `/app` are views of these: `system/cluster/apps/cluster_tree.py`.

Read next: `core/cluster/` decides, `system/cluster/` writes.
"""

import hashlib
from collections.abc import Mapping
from math import inf
from typing import Literal

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from headworks.model.cluster.placement import Here, Needs, NodeChoice
from headworks.model.digests import run_digest
from headworks.model.releases.installations import Installation
from headworks.model.specs import Kind, UnitSpec
from headworks.names import without_app

EARLIER_MAX = 32  # assignments that a node may miss around a failover of the store
BY = "the platform"  # the requester of changes that follow from an assignment
LATER = "later"  # replaces the request ID in `NodeReport.cannot` if the node will retry
UNPREPARED = "(release not prepared)"  # ends `Ended.pending` unless all its nodes are offline
STAGE_MARK = "stage:"  # begins `PlacedUnit.run`, because that struct rejects unknown fields
Units = Mapping[str, Here]  # the selected instances, by unit name within the app


def instance_names(units: Units) -> list[str]:
    """The instances of these units, without the app's name."""
    return [
        f"{unit}.{number}" if number else unit
        for unit, numbers in units.items()
        for number in ((0,) if numbers is None else numbers)
    ]


class PlacedUnit(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The fields of `UnitSpec` that placement needs.

    `run` is a digest of the unit's programs and settings. A release that changes it replaces the processes. If it is
    empty, no release does.
    """

    kind: Kind = "service"
    node: NodeChoice | None = None
    needs: Needs | None = None
    instances: int | None = None
    concurrency: int | None = None
    run: str = ""
    exclusive: bool = False

    @classmethod
    def of(cls, unit: UnitSpec, migration: int | None = None) -> PlacedUnit:
        """Summarise a unit for the cluster store."""
        run = run_digest(unit) if unit.upgrade is None or unit.upgrade.restart else ""
        if migration is not None:
            run = f"{run_digest(unit)}@{migration}"
        elif unit.stage is not None:
            run = STAGE_MARK + run
        needs = unit.needs
        if capabilities := unit.capabilities:
            needs = replace(needs or Needs(), capabilities=tuple(sorted(capabilities)))
        storage = [f"volume {without_app(volume.name)}" for volume in unit.volumes]
        storage += [f"data directory {unit.data.directory}".rstrip()] if unit.data is not None else []
        if storage:
            needs = replace(needs or Needs(), storage=tuple(storage))
        return cls(unit.kind, unit.node, needs, unit.instances, unit.concurrency, run, unit.exclusive)

    @property
    def is_stage(self) -> bool:
        """False for a stage whose stored release lacks the mark."""
        return self.run.startswith(STAGE_MARK)

    @property
    def is_single(self) -> bool:
        """Whether it declares one instance."""
        return self.instances in (None, 1)

    @property
    def digest(self) -> str:
        """`run` without the mark of a stage."""
        return self.run.removeprefix(STAGE_MARK)

    @property
    def storage(self) -> tuple[str, ...]:
        """The storage that pins it to its node, such as `volume uploads`. These strings are stored and compared."""
        return () if self.needs is None or self.needs.storage is msgspec.UNSET else self.needs.storage

    @property
    def migration(self) -> int | None:
        """The sequence number of a release task that other units follow. It is stored as a suffix of `run`."""
        sequence = self.run.partition("@")[2]
        return int(sequence) if sequence.isdecimal() else None

    def spec(self, app: str, name: str, home: str) -> UnitSpec:
        """A minimal spec for `core/cluster/placement.py`. A unit without `node:` is pinned to `home`."""
        node = self.node or NodeChoice(names=(home,))
        return UnitSpec(
            app, name, self.kind, (), "", node=node, needs=self.needs, instances=self.instances,
            concurrency=self.concurrency, exclusive=self.exclusive,
        )  # fmt: skip


class ClusterRelease(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A release of a cluster app.

    `home` is the node for units without `node:`. With `alone`, only that node has the release, because it predates the
    app's spread to other nodes.
    """

    name: str
    digest: str
    home: str
    units: dict[str, PlacedUnit]
    source: str = ""
    by: str = ""
    at: float = 0.0
    alone: bool = False
    installation: Installation | None = None


class Wanted(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The desired release of an app; 0 for none.

    `is_back` marks a rollback, which runs no tasks. `cancelled` and `paused` name the user who did so. `before` is the
    requesting node's current release, if no other node has had the app yet.
    """

    request: str
    release: int
    by: str
    at: float
    is_back: bool = False
    cancelled: str = ""
    paused: str = ""
    before: int = 0


class Hold(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Whether all units of an app are stopped and prevented from starting."""

    request: str
    held: bool
    by: str
    at: float


class NodeRollout(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A rolling update across nodes.

    `reached` lists the nodes that have or are activating the new release. A rollback reverts the last of them first.
    """

    old: int
    new: int
    request: str
    by: str = ""
    reached: tuple[str, ...] = ()
    is_back: bool = False
    is_asked_back: bool = False
    reason: str = ""  # for the rollback
    paused: str = ""  # by whom
    waits: str = ""  # for what

    @property
    def goal(self) -> int:
        """The release that all nodes converge on."""
        return self.old if self.is_back else self.new


class Ended(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The outcome of a request, which left the app at `release`.

    `text` is the result of a request that involves no release, or explains an incomplete rollback. `has_place` is False
    if no node can run some unit of the requested release.
    """

    request: str
    tried: int  # the requested release
    release: int
    at: float
    reason: str = ""  # why `release` differs from it
    text: str = ""
    nodes: int = 0  # that activated it
    has_place: bool = True
    pending: str = ""  # the skipped nodes


class ClusterApp(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The cluster-wide state of an app. `reasons` explains instances that are unplaced or have yet to move."""

    current: int = 0
    request: str = ""  # that activated the current release
    rollout: NodeRollout | None = None
    taken: str = ""  # the last `Wanted.request` that was started
    hold: Hold | None = None
    ended: tuple[Ended, ...] = ()  # newest last
    reasons: dict[str, str] = {}

    @property
    def goal(self) -> int:
        """The release that all nodes have or converge on."""
        return self.current if self.rollout is None else self.rollout.goal


class AppAssignment(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The part of an app that one node runs.

    `request` activated the release. With `is_new`, no node has verified it yet, so it is activated in waves, with smoke
    tests. `leaving` records, for the next leader, the instances that are moving to another node. `came_held`,
    `came_stopped` and `came_started` list those that were held, stopped or started on their previous node.
    `came_untested` lists the units that have not passed this release's smoke tests there, and `came_verified` those
    that have.
    """

    release: int
    units: dict[str, Here]
    request: str = ""
    is_new: bool = False
    is_back: bool = False
    held: bool = False
    leaving: dict[str, Here] = {}
    came_held: tuple[str, ...] = ()
    came_stopped: tuple[str, ...] = ()
    came_started: tuple[str, ...] = ()
    came_untested: tuple[str, ...] = ()
    came_verified: tuple[str, ...] = ()

    @property
    def has_inherited(self) -> bool:
        """Whether it carries state from other nodes, which the leader removes once the node has applied it."""
        return any((self.came_held, self.came_stopped, self.came_started, self.came_untested, self.came_verified))

    def instances(self) -> list[str]:
        """The instance names: `api.2`, or `db` for an unnumbered unit."""
        return instance_names(self.units)


class NodeAssignment(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Everything that a node runs of cluster apps, as decided by `leader`.

    While it is `draining`, movable instances leave it. `earlier` holds the marks of its preceding assignments.
    """

    apps: dict[str, AppAssignment] = {}
    draining: bool = False
    leader: str = ""
    earlier: tuple[str, ...] = ()

    def mark(self, revision: int) -> str:
        """A digest that distinguishes this assignment and revision from those in any other history of the store."""
        return hashlib.blake2b(msgspec.json.encode((revision, self.apps), order="sorted"), digest_size=8).hexdigest()

    def after(self, before: NodeAssignment, revision: int) -> NodeAssignment:
        """This assignment as the successor of `before`, which was written at `revision`."""
        return msgspec.structs.replace(self, earlier=(*before.earlier, before.mark(revision))[-EARLIER_MAX:])


class LateFailure(Struct, frozen=True):
    """A unit whose first run failed after the deployment of a release had ended."""

    release: int
    unit: str
    reason: str


class AppReport(Struct, frozen=True, omit_defaults=True):
    """The actual state of an app on one node. Instances are named as in `AppAssignment.instances`.

    * `tried`, `failed`: the last `AppAssignment.request` attempted, and the reason if it failed.
    * `coming`: instances that have not been ready yet. Their previous node keeps them until then.
    * `held`: all instances are held, and none runs.
    * `waits_for`: units on other nodes that block the release here.
    * `on_hold`, `stopped`: instances that an operator has held or stopped.
    * `stopped_until`: when a stopped instance's window closes (wall clock). It starts in the next window.
    * `started`: services that run only because an operator or an event started them.
    * `units`: the instances that the node supervises; None if it has not reported on the app.
    * `unready`, `starting`: during a rollback, why each service is not ready, and those on their first attempt.
    * `warning`: that of the current release (`Release.warning`).
    * `only_warns`: the upgrade waits only for a check that cannot fail it.
    * `untested`: the units that have yet to pass the smoke tests of `release`, and `failing` those that have failed.
    * `late_failure`: asks the leader to roll back the assigned release.
    """

    release: int = 0
    state: Literal["runs", "upgrading"] = "runs"
    tried: str = ""
    failed: str = ""
    coming: dict[str, Here] = {}
    held: bool = False
    waits_for: tuple[str, ...] = ()
    on_hold: tuple[str, ...] = ()
    stopped: tuple[str, ...] = ()
    stopped_until: dict[str, float] = {}
    started: tuple[str, ...] = ()
    units: dict[str, Here] | None = None
    unready: dict[str, str] = {}
    starting: tuple[str, ...] = ()
    warning: str = ""
    only_warns: bool = False
    untested: tuple[str, ...] = ()
    failing: tuple[str, ...] = ()
    late_failure: LateFailure | None = None

    def stopped_at(self, now: float) -> tuple[str, ...]:
        """The instances that are still stopped. The last report of a lost node may be days old."""
        return tuple(name for name in self.stopped if now < self.stopped_until.get(name, inf))


class NodeReport(Struct, frozen=True, omit_defaults=True):
    """The actual state of a node.

    * `share`: the revision of the assignment that it has applied.
    * `refuses`: why it keeps an earlier assignment.
    * `has`: the releases that it has prepared.
    * `cannot`: the request and the error for each release that it failed to prepare, by app and number.
    * `ends_runs`: its boot process is new enough for singletons.
    * `ending`: instances that are no longer assigned but have not exited yet.
    * `own`: during a drain, the number of its services outside any assignment.
    * `stuck_with`: while its store is not writable, the units whose leases it keeps.
    """

    share: int = 0
    apps: dict[str, AppReport] = {}
    has: dict[str, tuple[int, ...]] = {}
    cannot: dict[str, dict[int, tuple[str, str]]] = {}
    refuses: str = ""
    memory_bytes: int | None = None
    cpus: float | None = None
    ends_runs: bool = False
    ending: tuple[str, ...] = ()
    own: int = 0
    stuck_with: frozenset[str] | None = None
    capabilities: tuple[str, ...] = ()
    has_trials: bool = False  # always set, because a leader of 0.6.0 otherwise withholds the verdicts of smoke tests


class FetchTask(Struct, frozen=True):
    """A release to fetch: the input of `operations/releases/fetching.py`.

    `holders` has the names and addresses of the nodes that may have its source.
    """

    app: str
    number: int
    name: str
    digest: str
    source: str
    by: str
    at: float
    holders: tuple[tuple[str, str], ...]
    is_home: bool = True  # units without `node:` run on this node
    installation: Installation | None = None
