"""The registry of cluster apps in the cluster store, and the requests to change them.

A node stores its request, and the leader starts it once no other deployment is in progress. A request therefore
survives the failure of the node that made it.

Used by `assignment.py`, `leader.py`, `release_fetch.py` and `system/api/deployment/cluster_apps.py`.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Literal, NamedTuple

from msgspec.structs import replace

from headworks.errors import Conflict
from headworks.model.cluster.assignments import UNPREPARED, ClusterApp, ClusterRelease, Ended, Hold, Wanted
from headworks.model.cluster.edge_access import ReleaseAccess
from headworks.model.state import Request
from headworks.names import app_of
from headworks.store import NotExists, Op, Put, Store
from headworks.system.boot.connection import BootConnection
from headworks.system.cluster.members import Members
from headworks.system.cluster.mirror import Mirror, decode, encode
from headworks.system.loop.controller import Controller

APPS = "/app"
RELEASE, STATE, WANTED, HOLD = "release", "state", "wanted", "hold"
ACCESS = "access"
KINDS: Mapping[str, Any] = {
    RELEASE: ClusterRelease,
    STATE: ClusterApp,
    WANTED: Wanted,
    HOLD: Hold,
    ACCESS: ReleaseAccess,
}
AppValue = ClusterRelease | ClusterApp | Wanted | Hold | ReleaseAccess


class ThisNode(NamedTuple):
    """This node, with the components of the system process that cluster apps need."""

    home: str
    name: str
    store: Store  # the cluster store
    members: Members
    controller: Controller
    boot: BootConnection
    edge: bool = False


def _is_known(name: str) -> bool:
    """Other entries are informational; see `cluster_tree.py`."""
    return name.partition("/")[2].partition("/")[0] in KINDS


def _read(name: str, data: bytes) -> AppValue:
    """Decode an entry such as `shop/release/7`, `shop/state` or `shop/wanted`."""
    value: AppValue = decode(data, KINDS[name.split("/")[1]])
    return value


class AppRegistry:
    """A mirror of the apps in the cluster store. `apps` is the state that the leader last wrote."""

    def __init__(self, store: Store) -> None:
        self.apps: Mapping[str, ClusterApp] = {}
        self.wanted: Mapping[str, Wanted] = {}
        self.holds: Mapping[str, Hold] = {}
        self.releases: Mapping[str, Mapping[int, ClusterRelease]] = {}
        self.access: dict[tuple[str, int], ReleaseAccess] = {}
        self.mirror = Mirror(store, APPS, _read, _is_known)
        self.mirror.on_change.append(self._update)
        self._store = store
        self._changed = asyncio.Event()  # replaced after each change

    def _update(self) -> None:
        apps, desired, releases = dict[str, ClusterApp](), dict[str, Wanted](), dict[str, dict[int, ClusterRelease]]()
        holds, self.access = dict[str, Hold](), {}
        for name, value in self.mirror.values.items():
            app = app_of(name)
            if isinstance(value, ClusterApp):
                apps[app] = value
            elif isinstance(value, Wanted):
                desired[app] = value
            elif isinstance(value, Hold):
                holds[app] = value
            elif isinstance(value, ReleaseAccess):
                self.access[app, int(name.rpartition("/")[2])] = value
            else:
                releases.setdefault(app, {})[int(name.rpartition("/")[2])] = value
        self.apps, self.wanted, self.releases, self.holds = apps, desired, releases, holds
        self._changed.set()
        self._changed = asyncio.Event()

    async def until(self, holds: Callable[[], bool], wait_s: float) -> None:
        """Wait up to `wait_s` for `holds` to become true."""
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while not holds():
                    await self._changed.wait()

    # --- queries

    def is_shared(self, app: str) -> bool:
        """Whether this is a cluster app."""
        state, desired = self.apps.get(app, ClusterApp()), self.wanted.get(app, NO_REQUEST)
        return bool(state.current) or state.rollout is not None or desired.request != state.taken

    def app_of(self, request: str) -> str:
        """The cluster app that a request belongs to; empty if there is none."""
        for app in self.apps.keys() | self.wanted.keys():
            state = self.apps.get(app, ClusterApp())
            records = self.wanted.get(app), self.holds.get(app), state.rollout
            if any(record is not None and record.request == request for record in records) or _result(state, request):
                return app
        return ""

    def result(self, request: str) -> Ended | None:
        """The outcome of a request; None while it is pending."""
        return _result(self.apps.get(self.app_of(request), ClusterApp()), request)

    def new_number(self, app: str, local_highest: int) -> int:
        """The next release number of an app. `local_highest` is the highest number that this node has used locally."""
        return 1 + max(local_highest, *self.releases.get(app, {0: None}))

    async def request(self, id: str, wait_s: float) -> Request | None:
        """Look up a cluster request as a `Request`, waiting up to `wait_s` for it to finish. None if it is unknown."""
        app = self.app_of(id)
        if not app:
            return None
        await self.until(lambda: self.result(id) is not None or not self.app_of(id), wait_s)
        end, desired, releases = self.result(id), self.wanted.get(app, NO_REQUEST), self.releases.get(app, {})
        tried = releases.get(end.tried if end is not None else desired.release)
        args = {"app": app, "release": tried.name if tried is not None else ""}
        request = Request(id, "apply", (), desired.by, desired.at, args)
        if (hold := self.holds.get(app)) is not None and hold.request == id:
            request = Request(id, "hold" if hold.held else "unhold", (), hold.by, hold.at)
        if end is None:
            return request
        pending = f"; pending on {end.pending}" if end.pending else ""
        if pending and not pending.endswith(UNPREPARED):
            pending += " (offline)"
        if end.text:
            return replace(
                request, status="failed" if end.tried else "done", result=end.text + pending, ended_at=end.at
            )
        if not end.has_place:
            request = replace(request, args={**args, "has_place": False})
        elif end.reason and tried is not None and end.release != end.tried:
            request = replace(request, args={**args, "rolled_back": True})
        names = {number: release.name for number, release in releases.items()}
        is_rollback = desired.is_back if desired.request == id else end.tried < end.release
        result = _result_text(app, end, names, is_rollback=is_rollback) + pending
        return replace(request, status="failed" if end.reason else "done", result=result, ended_at=end.at)

    # --- requests

    async def publish(self, app: str, releases: Mapping[int, ClusterRelease]) -> None:
        """Store these releases. Raises Conflict if another node published the same number concurrently."""
        ops: list[Op] = [Put(release_key(app, number), encode(release)) for number, release in releases.items()]
        compares = [NotExists(op.key) for op in ops if isinstance(op, Put)]
        if ops and not (await self._store.txn(compares, ops)).ok:
            hint = "check `hw releases APP` and try again"
            raise Conflict(f"cannot deploy {app}: another node deployed a release at the same time", hint=hint)

    async def want(self, app: str, desired: Wanted) -> None:
        """Request a release, and wait for the request to appear in the mirror."""
        await self._store.put(_key(app, WANTED), encode(desired))
        await self.until(lambda: self.wanted.get(app) == desired, SEEN_S)

    async def hold(self, app: str, hold: Hold) -> None:
        """Request a cluster-wide stop or start of an app."""
        await self._store.put(_key(app, HOLD), encode(hold))
        await self.until(lambda: self.holds.get(app) == hold, SEEN_S)

    async def control(self, app: str, action: Literal["pause", "resume", "cancel"], by: str) -> Wanted:
        """Pause, resume or cancel the deployment in progress."""
        key = _key(app, WANTED)
        entry = (await self._store.get(key)).entry
        state = self.apps.get(app)
        rollout = state.rollout if state is not None else None
        if entry is None or rollout is None or rollout.is_back or (action == "resume" and not rollout.paused):
            reason = "no deployment is paused" if action == "resume" else "no deployment is in progress"
            raise Conflict(
                f"cannot {action} the deployment of {app}: {reason}",
                hint="check the state of the app with `hw app ls`",
                code="no_upgrade",
            )
        before = decode(entry.value, Wanted)
        desired = Wanted(
            rollout.request, rollout.new, before.by, before.at, cancelled=by if action == "cancel" else "",
            paused=f"by {by}" if action == "pause" else "",
        )  # fmt: skip
        await self.want(app, desired)
        return desired


SEEN_S = 5.0
NO_REQUEST = Wanted("", 0, "", 0.0)


def _key(app: str, suffix: str) -> str:
    return f"{APPS}/{app}/{suffix}"


def release_key(app: str, number: int) -> str:
    """The key of a release."""
    return _key(app, f"{RELEASE}/{number}")


def access_key(app: str, number: int) -> str:
    """The key of the resources that a release declares."""
    return _key(app, f"{ACCESS}/{number}")


def state_key(app: str) -> str:
    """The key of an app's state, which the leader writes."""
    return _key(app, STATE)


def _result(app: ClusterApp, request: str) -> Ended | None:
    return next((result for result in app.ended if result.request == request), None)


def _result_text(app: str, end: Ended, names: dict[int, str], *, is_rollback: bool) -> str:
    """Summarise a finished cluster deployment. `names` maps release numbers to release names."""
    running, attempted = names.get(end.release), names.get(end.tried, f"release {end.tried}")
    if running is None:
        return f"the first deployment of {app} failed: {end.reason}" if end.reason else f"{app} is not deployed"
    if not end.has_place:
        return f"{app} stays at {running}: {end.reason}"
    if end.reason and is_rollback:
        return f"cannot roll back {app} from {running} to {attempted}: {end.reason}"
    if end.reason:
        return f"rolled back {app} to {running} from {attempted}: {end.reason}"
    if is_rollback:
        return f"rolled back {app} to {running}"
    if end.pending and not end.nodes:
        return f"scheduled {app} {running}"
    return f"deployed {app} {running}" + (f" on {end.nodes} nodes" if end.nodes > 1 else "")
