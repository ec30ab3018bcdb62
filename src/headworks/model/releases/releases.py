"""The releases of a deployed app, and upgrades between them.

A release consists of a directory of files and the specs resolved for it. Changing either creates a release with a new
number; its name labels the directory. An app is either deployed or declared in platform.yaml, never both.

`State.spec` always holds the desired units. During an upgrade they come from two releases:
`core/releases/upgrade_waves.py` combines them, and `core/releases/upgrades.py` decides the next step.
"""

from collections.abc import Sequence
from typing import Literal

import msgspec

from headworks.foundation.sizes import first_few
from headworks.model.releases.installations import Installation
from headworks.model.specs import PlatformSpec, UnitSpec, Upgrade

__all__ = ["OF_FILES", "OF_PLATFORM", "Deployment", "Release", "Rollout", "Upgrade"]

OF_FILES = "main"  # the app of platform.yaml: its releases are the configurations that were applied
OF_PLATFORM = "headworks"  # the platform itself: its releases are the versions that `hw self-update` has installed
FROM_CHECKOUT = " (commit "  # in the `source` of a release that was uploaded from a Git checkout
ASKED_BACK, CANCELLED = "asked by ", "cancelled by "  # prefixes of the reason for a rollback that an operator ordered
NAMED_MAX = 10  # units listed in a message
Outcome = Literal["", "released", "rolled back"]


class Trial(msgspec.Struct, frozen=True, omit_defaults=True):
    """A service that has yet to pass the smoke tests of a release (`core/releases/trials.py`)."""

    fallback: int = 0  # the release that a failure restores; 0 if this node has none
    only_alerts: bool = False  # a failure rolls back neither this node nor its cluster
    started_at: float | None = None  # steady; when its first run began, unless it has been stopped since
    failure: str = ""  # of a run after the deployment


class Release(msgspec.Struct, frozen=True):
    """A version of an app. Its content is immutable."""

    app: str
    name: str  # such as 1.4; labels the directory
    digest: str  # of the source files; a directory without a digest in the store is ignored
    spec: PlatformSpec  # only the units and topics of this app, `${version_dir}` unexpanded
    number: int = 0  # assigned by the system process
    source: str = ""  # "folder", "archive shop-1.4.tar.gz", "commit 3fa9c1"
    by: str = ""
    at: float = 0.0  # wall clock
    outcome: Outcome = ""  # of its last upgrade
    reason: str = ""  # why it was rolled back
    ended_at: float | None = None  # when that upgrade ended, wall clock
    kept: bool = False  # protected from pruning by a user
    request: str = ""  # of its last upgrade
    elsewhere: dict[str, UnitSpec] = {}  # complete specs of units on other nodes; those in `spec` have `here`
    keep: int = 0  # the number of good releases to retain, from its app.yaml
    installation: Installation | msgspec.UnsetType = msgspec.UNSET  # unless it is plain
    warning: str | msgspec.UnsetType = msgspec.UNSET  # of its last upgrade, about sources and secrets
    trials: dict[str, Trial] | msgspec.UnsetType = msgspec.UNSET  # by full unit name; all other units are verified
    restored: int | msgspec.UnsetType = msgspec.UNSET  # if it was rejected: the release that replaced it, or 0
    unusable: str | msgspec.UnsetType = msgspec.UNSET  # why this version of Headworks cannot activate it
    reactivated: tuple[str, float] | msgspec.UnsetType = msgspec.UNSET  # by whom and when, most recently

    @property
    def id(self) -> str:
        """Its key in `State.releases`, such as `shop/7`."""
        return release_id(self.app, self.number)


class SourceCheck(msgspec.Struct, frozen=True):
    """Whether the sources that delivered readings before an upgrade still do. If it has passed, `text` is a warning."""

    state: Literal["passed", "pending", "failed"] = "pending"
    text: str = ""
    warning: str = ""  # if it is pending but cannot fail: its `text` if it ended now


class Rollout(msgspec.Struct, frozen=True):
    """An upgrade or rollback in progress.

    Units up to the index `wave` of `upgrade_waves.waves` have the new release; -1 means none.
    """

    old: int  # the number of the release being replaced; 0 if there is none
    new: int
    request: str = ""  # closed with the upgrade
    wave: int = -1
    units: frozenset[str] = frozenset()  # those that this wave changes
    is_back: bool = False  # it is rolling back
    is_asked_back: bool = False  # … at an operator's request rather than after a failure
    reason: str = ""  # … for this reason
    tasks_done: frozenset[str] = frozenset()  # instances of this wave's tasks that have succeeded
    spent_s: float = 0.0  # time counted against this wave's deadline up to `counted_at`, excluding downtime
    counted_at: float = 0.0  # steady
    paused: str = ""  # by whom, or why
    drained_s: float = 0.0  # `spent_s` when the last replaced run of this wave ended; the deadline counts from then
    sources: SourceCheck | msgspec.UnsetType = msgspec.UNSET  # unless no source delivered readings before
    outages: int = 0  # that interrupted this wave

    @property
    def awaited_warning(self) -> str:
        """If the upgrade waits only for a check that cannot fail it, the warning with which it would end now."""
        return self.sources.warning if self.sources and not (self.paused or self.is_back) else ""


class Deployment(msgspec.Struct, frozen=True):
    """The state of a deployed app.

    `current` is the release of all its units, or the old release during an upgrade. `queued` holds the number and the
    request of the release to deploy next.
    """

    app: str
    current: int = 0
    rollout: Rollout | None = None
    queued: tuple[int, str] | None = None
    blocked: dict[str, str] = {}  # release name: why its units must not start, such as a rebuild
    earlier: tuple[int, ...] | None = (
        None  # active before `current` (`core/releases/release_history.py`); None: not recorded
    )


def is_release_task(unit: UnitSpec) -> bool:
    """Whether a unit runs once for each release, like a migration."""
    return unit.kind == "task" and unit.upgrade is not None


def release_id(app: str, number: int) -> str:
    """The key of a release in `State.releases`."""
    return f"{app}/{number}"


def rollout_name(app: str) -> str:
    """The name that stands for an app's upgrade and trials in `Draft.touched` and the timers."""
    return f"+{app}"


def untested_note(app: str, release: str, units: Sequence[str]) -> str:
    """Describe a release with untested services. Their names lack the app, so all nodes give the same text."""
    named = first_few(units, NAMED_MAX)
    start = "their next start" if len(units) > 1 else "its next start"
    return f"{app} {release} is not tested yet: the smoke tests of {named} run at {start}"


def source_label(source: str) -> str:
    """Return `Release.source` for display. The stored and JSON value for a directory is `folder`."""
    return "directory" if source == "folder" else source
