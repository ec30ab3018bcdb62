"""API representations of apps, releases and upgrades. Used by `apps.py` and `cluster_apps.py`."""

from typing import Literal

import msgspec

from headworks.config.planning import Change
from headworks.core.cluster.convergence import NodeRelease
from headworks.model.changes import SettingChange
from headworks.model.recipes.provisions import PendingRevocation
from headworks.model.supervision.routes import Traffic

ReleaseState = Literal["current", "upgrading", "going back", "released", "rolled back", "new"]


class UpgradeShape(msgspec.Struct, frozen=True, rename={"from_": "from"}):
    """An upgrade in progress, at step `wave` of `waves`.

    `waits` is what blocks it, `reason` why it is rolling back, `paused` who paused it or why, and `queued` the next
    release. For a cluster app, each node is one wave, and `nodes` lists those that have the new release.
    `only_warns`: it waits only for a check of readings that cannot fail it.
    """

    from_: str
    to: str
    wave: int
    waves: int
    units: list[str]
    goes_back: bool
    reason: str
    paused: str
    waits: str
    request: str
    queued: str
    nodes: list[str] = []
    only_warns: bool = False


class AppShape(msgspec.Struct, frozen=True):
    """An app. `release` is null for apps in platform.yaml. `rolled_back` names a newer, failed release and the cause.

    For a cluster app (`several_nodes`), `instances` lists the nodes assigned to each instance, and `reasons` explains
    why one is unplaced or cannot move. `nodes` is the actual state that each node reports, `missing` explains why a
    desired instance is not running, and `stale` why this node's view may be outdated. `warnings` lists the
    sources that lost their readings, and the units that lacked a secret, when the current release was deployed.
    `untested` lists the services whose smoke tests have yet to run, because they have not started since.
    """

    name: str
    source: Literal["file", "deployment"]
    units: int
    release: str | None = None
    number: int | None = None
    upgrade: UpgradeShape | None = None
    rolled_back: str = ""
    several_nodes: bool = False
    instances: dict[str, list[str]] = {}
    reasons: dict[str, str] = {}
    stale: str = ""
    nodes: dict[str, NodeRelease] = {}
    missing: dict[str, str] = {}
    warnings: list[str] = []
    addresses: list[str] = []  # URLs from `proxy:` and `publish:`, of the units configured on this node
    urls: dict[str, list[str]] = {}  # the same by service, the main URL first
    traffic: dict[str, Traffic] = {}  # by service with `proxy:` on this node
    untested: list[str] = []


class CandidateShape(msgspec.Struct, frozen=True):
    """An archive in the apps directory that has not been deployed. If `app` is empty, `trouble` gives the reason."""

    path: str
    app: str
    trouble: str


class Apps(msgspec.Struct, frozen=True):
    """Response of GET /v1/apps."""

    apps: list[AppShape]
    candidates: list[CandidateShape] = []
    revocations: list[PendingRevocation] = []
    schema: str = "hw.apps/1"


class ReleaseShape(msgspec.Struct, frozen=True):
    """A release, without its units.

    `in_use`: its directory is needed, for example by a run started from it. `kept`: a user has protected it from
    cleanup. `removed`: its directory was deleted, so it cannot be reactivated. `nodes`: for a cluster app, the live
    nodes that run it.
    """

    number: int
    name: str
    digest: str
    source: str
    by: str
    at: float
    state: ReleaseState
    reason: str
    ended_at: float | None
    in_use: bool
    kept: bool = False
    removed: bool = False
    nodes: list[str] = []


class Releases(msgspec.Struct, frozen=True):
    """Response of GET /v1/apps/{app}/releases, oldest first."""

    app: str
    releases: list[ReleaseShape]
    schema: str = "hw.releases/1"


class UpgradeBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/apps/{app}/upgrade and …/rollback.

    `release` is a name or number; null selects the newest release, or the previous one for a rollback. `plan` requests
    a dry run. `control` acts on an upgrade in progress. `by` is the user on whose behalf a program such as the console
    sends the request. `allow_move` lets units leave the node that has their data. `allow_deletion` confirms a change
    that deletes stored data.
    """

    release: str | int | None = None
    plan: bool = False
    control: Literal["pause", "resume", "cancel"] | None = None
    by: str = ""
    allow_move: bool = False
    allow_deletion: bool = False


class ReadingsCheckEnded(msgspec.Struct, frozen=True):
    """Response of DELETE /v1/apps/{app}/readings-check. The resulting warnings appear in the list of apps."""

    app: str
    schema: str = "hw.readings-check/1"


class HoldBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/apps/{app}/hold. `held`: stop all units of the app, and prevent further starts."""

    held: bool


class WaveShape(msgspec.Struct, frozen=True):
    """The changes that are applied together in one wave."""

    sequence: int
    changes: list[Change]


class Upgrade(msgspec.Struct, frozen=True, rename={"from_": "from"}):
    """A requested upgrade, or its plan if `request` is null."""

    app: str
    from_: str
    to: str
    release: int
    request: str | None
    waves: list[WaveShape]
    settings: list[SettingChange] = []
    schema: str = "hw.upgrade/1"
