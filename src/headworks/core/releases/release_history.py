"""Release history: the order in which an app's releases were active, and the policy derived from it. Pure.

The history is a stack with the current release on top. A deployment pushes its release, a rollback pops down to its
target, and a failed deployment changes nothing. Release numbers only give the order of creation.

A single-node app stores the stack in `Deployment.earlier`. For a cluster app it is replayed from `ClusterApp.ended`.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct

from headworks.core.releases.deployed_apps import release_of, releases_of
from headworks.core.releases.verdicts import trials_of
from headworks.model.cluster.assignments import ClusterApp, ClusterRelease, Ended, Wanted
from headworks.model.releases.releases import ASKED_BACK, Deployment
from headworks.model.state import State

KEEP_MIN = 2  # the current release and its rollback target
DEPTH_MAX = 1000  # the largest `keep:`
RECORDS_MAX = 20  # the newest releases stay in `hw releases` after their directories are deleted
RESULTS_MAX = 20  # of a cluster app: recent request results, and as many older activations


class History(Struct, frozen=True):
    """The releases of one app, by number."""

    current: int  # 0: the app is not deployed
    active: tuple[int, ...]  # the stack, oldest first
    names: Mapping[int, str]  # all known releases; those with equal names share a directory
    rejected: frozenset[int] = frozenset()  # their last deployment failed, or never began
    pending: frozenset[int] = frozenset()  # queued, part of a rollout, or the fallback of an untested service


def activated(active: tuple[int, ...], number: int, *, is_rollback: bool) -> tuple[int, ...]:
    """Return the stack after a release has become current."""
    if is_rollback and number in active:
        return active[: active.index(number) + 1]
    return (*(other for other in active if other != number), number)[-DEPTH_MAX:]


def rollback_target(history: History) -> int | None:
    """Return the release that was active before the current one."""
    if not history.current or len(history.active) < KEEP_MIN:
        return None
    return history.active[-2] if history.active[-2] in history.names else None


def essential(history: History) -> set[int]:
    """Return the releases that stay even if the disk is full."""
    return {*history.active[-KEEP_MIN:], *history.pending} & history.names.keys()


def retained(history: History, keep: int) -> set[int]:
    """Return the releases that `keep:` retains: rollback targets first, then other good releases, newest first. The
    newest release also stays, so that a failed one can be inspected and retried.
    """
    newest = sorted(history.names, reverse=True)
    by_name: dict[str, int] = {}
    for number in (*reversed(history.active), *(number for number in newest if number not in history.rejected)):
        if number in history.names and len(by_name) < keep:
            by_name.setdefault(history.names[number], number)
    return {*essential(history), *by_name.values(), *newest[:1]}


def expired_records(history: History, keep: int) -> list[int]:
    """Return the releases whose records can be deleted from the store."""
    needed = retained(history, keep)
    return [number for number in sorted(history.names)[:-RECORDS_MAX] if number not in needed]


def keep_of(state: State, app: str, current: int) -> int:
    """Return an app's `keep:`, which a rollback never lowers; 0 if its releases predate that field."""
    releases = releases_of(state, app)
    return max((release.keep for release in releases if release.number in (current, releases[-1].number)), default=0)


def local_history(state: State, app: str) -> History:
    """Return the history of an app on this node."""
    releases, deployment = releases_of(state, app), state.deployments.get(app, Deployment(app))
    current, earlier, rollout = deployment.current, deployment.earlier, deployment.rollout
    if earlier is None:
        by_age = sorted(releases, key=lambda release: release.ended_at or 0.0)
        released = (release.number for release in by_age if release.outcome == "released")
        earlier = tuple(number for number in released if not current or number < current)
    active = (*earlier, current) if current else earlier
    rejected = frozenset(
        release.number
        for release in releases
        if release.outcome != "released" and not release.reason.startswith(ASKED_BACK)
    )
    pending = {rollout.old, rollout.new} if rollout is not None else set()
    pending |= {deployment.queued[0]} if deployment.queued is not None else set()
    pending |= {release.number for release in releases[-1:] if not release.outcome and not release.request}  # prepared
    pending |= fallbacks(state, app)
    names = {release.number: release.name for release in releases}
    return History(current, active, names, rejected.difference(active), frozenset(pending))


def fallbacks(state: State, app: str) -> set[int]:
    """Return the releases that failures of untested services would restore, one after the other."""
    numbers: set[int] = set()
    number = state.deployments[app].current if app in state.deployments else 0
    while number and number not in numbers:
        numbers.add(number)
        number = max((trial.fallback for trial in trials_of(release_of(state, app, number)).values()), default=0)
    return numbers - {state.deployments[app].current} if numbers else numbers


def cluster_history(app: ClusterApp, releases: Mapping[int, ClusterRelease], desired: Wanted | None = None) -> History:
    """Return the history of a cluster app."""
    active = tuple(_replay(app.ended, (number for number, release in releases.items() if release.alone)))
    if app.current:
        active = activated(active, app.current, is_rollback=True)
    last_results = {result.tried: result for result in app.ended}
    rejected = frozenset(number for number, result in last_results.items() if result.reason)
    pending = {app.rollout.old, app.rollout.new} if app.rollout is not None else set()
    pending |= {desired.release} if desired is not None and desired.request != app.taken else set()
    names = {number: release.name for number, release in releases.items()}
    return History(app.current, active, names, rejected.difference(active), frozenset(pending))


def with_result(results: Sequence[Ended], result: Ended) -> tuple[Ended, ...]:
    """Append to `ClusterApp.ended` and compact it, so that failures and holds never displace the history."""
    log = (*results, result)
    activations = [entry for entry in _replay(log[:-RESULTS_MAX]).values() if entry is not None]
    return (*activations[-RESULTS_MAX:], *log[-RESULTS_MAX:])


def _replay(results: Iterable[Ended], single_node: Iterable[int] = ()) -> dict[int, Ended | None]:
    """Return the stack, with the result that pushed each release. `single_node`: releases that were current when the
    app became a cluster app, and therefore have no result.
    """
    stack: dict[int, Ended | None] = {}
    unlogged = sorted(single_node)
    for result in results:
        while unlogged and unlogged[0] <= result.release:
            stack[unlogged.pop(0)] = None
        if result.release:
            # A rollback ends when no node has the newer release, so its result counts no nodes.
            order = activated(tuple(stack), result.release, is_rollback=not result.nodes)
            stack = {number: stack.get(number, result) for number in order}
    return stack
