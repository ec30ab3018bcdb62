"""Informational entries about cluster apps in the cluster store, for users and their programs.

| key | value | written by |
|---|---|---|
| `/app/<app>/deploy/<archive>` | an archive that was deployed: JSON with `release` and `digest` | the leader |
| `/app/<app>/version/<release>` | JSON with `number`, `digest`, `source` and `current` | the leader |
| `/app/<app>/upgrade/from`, `to` | the names of the releases of an upgrade; empty while there is none | the leader |
| `/app/<app>/upgrade/queue` | the name of the queued release, if any | the leader |
| `/app/<app>/processes/<instance>@<node>` | a running process: JSON with `run`, `pid` and `release` | its node |

Process entries are leased, so they expire when their node dies. All entries lag slightly, and no decision depends on
them. The single-node equivalent is `system/processes/app_tree.py`.

Used by `leader.py` and `cluster_apps.py`.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from itertools import batched

import msgspec

from headworks.errors import Error
from headworks.model.cluster.assignments import ClusterApp, ClusterRelease, Wanted
from headworks.model.keys import key_fault, names_in
from headworks.model.state import State
from headworks.names import app_of, split_app
from headworks.store import Delete, Leadership, Lease, Op, Put, Store
from headworks.system.cluster.apps.app_registry import APPS, AppRegistry, ThisNode
from headworks.system.cluster.members import ALIVE_S

DIRECTORIES = ("deploy", "version", "upgrade")
ARCHIVE = "archive "  # the prefix of `source` for a release deployed from an archive
BATCH_DELAY_S = 0.5  # batches changes into one write
RETRY_S = 1.0
WRITES_MAX = 50  # in one transaction
PROCESSES_MAX = 1000  # per node; the limit of entries on one lease


class ReleaseTree:
    """Publishes the releases and upgrades of all apps."""

    def __init__(self, store: Store, registry: AppRegistry) -> None:
        self._store, self._registry = store, registry
        self._changed = asyncio.Event()
        registry.mirror.on_change.append(self._changed.set)

    async def follow(self, leadership: Leadership) -> None:
        """Runs until it is cancelled."""
        written: dict[str, bytes] | None = None
        while True:
            await asyncio.sleep(BATCH_DELAY_S)
            self._changed.clear()
            try:
                if self._registry.mirror.place is not None:
                    desired = self._wanted()
                    for ops in changes(await self._read() if written is None else written, desired):
                        await leadership.txn((), ops)
                    written = desired
            except Error:
                written = None  # the outcome of a write may be unknown
                await asyncio.sleep(RETRY_S)
            else:
                await self._changed.wait()

    def _wanted(self) -> dict[str, bytes]:
        registry = self._registry
        entries = {
            f"{APPS}/{app}/{name}": value
            for app, releases in registry.releases.items()
            for name, value in release_entries(releases, registry.apps.get(app, ClusterApp()), registry.wanted.get(app))
        }
        return {key: value for key, value in entries.items() if not key_fault(key)}

    async def _read(self) -> dict[str, bytes]:
        prefixes = [f"{APPS}/{app}/{section}" for app in self._registry.releases for section in DIRECTORIES]
        return {entry.key: entry.value for prefix in prefixes for entry in (await self._store.list(prefix)).entries}


class ProcessTree:
    """Publishes this node's processes. `apps` returns its cluster apps."""

    def __init__(self, node: ThisNode, registry: AppRegistry, apps: Callable[[], Collection[str]]) -> None:
        self._node, self._mirror, self._apps = node, registry.mirror, apps
        self._changed = asyncio.Event()
        self._mirror.on_change.append(self._changed.set)

    def on_commit(self, _: State, keys: set[str]) -> None:
        """Schedule an update if processes of cluster apps have changed."""
        apps = self._apps()
        if apps and any(app_of(name) in apps for name in names_in(keys, "processes")):
            self._changed.set()

    async def follow(self) -> None:
        """Runs until it is cancelled. A node without such processes needs no lease."""
        while True:
            self._changed.clear()
            if not self._wanted():
                await self._changed.wait()
                continue
            with suppress(Error):
                lease = await self._node.store.lease(ALIVE_S)
                try:
                    await self._publish_entries(lease)
                finally:
                    lease.release()
            await asyncio.sleep(RETRY_S)

    async def _publish_entries(self, lease: Lease) -> None:
        """Keep the entries current until there are none, the lease is lost, or the store's history changes."""
        written, history = dict[str, bytes](), self._mirror.history
        lost = asyncio.create_task(lease.lost.wait())
        lost.add_done_callback(lambda _: self._changed.set())
        try:
            while lease.is_alive() and self._mirror.history == history:
                self._changed.clear()
                desired = self._wanted()
                for ops in changes(written, desired, lease.id):
                    await self._node.store.txn((), ops)
                if not (written := desired):
                    return
                await self._changed.wait()
                await asyncio.sleep(BATCH_DELAY_S)
        finally:
            lost.cancel()

    def _wanted(self) -> dict[str, bytes]:
        apps = self._apps()
        entries = process_entries(self._node.controller.state, apps, self._node.name) if apps else ()
        return dict(sorted(entries)[:PROCESSES_MAX])


def changes(had: Mapping[str, bytes], desired: Mapping[str, bytes], lease: int = 0) -> Iterator[list[Op]]:
    """The transactions that turn `had` into `desired`. Deletions come first and separately, to free space. Pure."""
    deletes: list[Op] = [Delete(key) for key in sorted(had.keys() - desired.keys())]
    puts: list[Op] = [Put(key, value, lease) for key, value in desired.items() if had.get(key) != value]
    for ops in (deletes, puts):
        yield from map(list, batched(ops, WRITES_MAX))


def release_entries(
    releases: Mapping[int, ClusterRelease], app: ClusterApp, desired: Wanted | None
) -> Iterator[tuple[str, bytes]]:
    """An app's entries, with keys relative to the app. The last of duplicate keys wins. Pure."""
    for number, release in sorted(releases.items(), key=lambda pair: (pair[0] == app.current, pair[0])):
        fields = {
            "number": number,
            "digest": release.digest,
            "source": release.source,
            "current": number == app.current,
        }
        yield f"version/{release.name}", msgspec.json.encode(fields)
        if release.source.startswith(ARCHIVE):
            yield (
                f"deploy/{release.source.removeprefix(ARCHIVE)}",
                msgspec.json.encode({"release": release.name, "digest": release.digest}),
            )
    rollout, numbers = app.rollout, (0, 0)
    if rollout is not None:
        numbers = (rollout.old, rollout.new)
    queued = desired.release if desired is not None and desired.request != app.taken and rollout is not None else 0
    for key, number in zip(("from", "to", "queue"), (*numbers, queued), strict=True):
        yield f"upgrade/{key}", releases[number].name.encode() if number in releases else b""


def process_entries(state: State, apps: Collection[str], node: str) -> Iterator[tuple[str, bytes]]:
    """The entries of this node's running processes. Pure."""
    for instance in state.instances.values():
        run = instance.run
        if run is not None and run.pid is not None and app_of(instance.name) in apps:
            app, name = split_app(instance.name)
            fields = {"run": run.id, "pid": run.pid, "release": run.version}
            if not key_fault(key := f"{APPS}/{app}/processes/{name}@{node}"):
                yield key, msgspec.json.encode(fields)
