"""Publishes the archives, releases and upgrade of each deployed app as store entries, for users and programs.

* `/app/<app>/deploy/<archive>`: an archive in the `deploy` directory, as JSON with `size_bytes` and `result`.
* `/app/<app>/version/<release>`: a release on disk, as JSON with `number`, `digest` and `source`.
* `/app/<app>/upgrade/from`, `to`: the releases of the upgrade in progress, or empty.
* `/app/<app>/upgrade/queue`: the release that waits for that upgrade, or empty.

The entries are derived from the state and the directories, and no decision depends on them, so they are written after
the commit and reconciled after each start. The symlink `modules/<app>/current` is maintained in the same way. In
contrast, `/app/<app>/processes` is part of the state (`model/codec.py`).

Created by `system/assemble.py`; `dropped_archives.py` signals directory changes.
"""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import batched
from pathlib import Path

import msgspec

from headworks.core.releases.upgrades import name_of
from headworks.errors import Unavailable
from headworks.home import Layout
from headworks.host.releases.folders import RESULT, AppFolder
from headworks.model.keys import deployment_key, key_fault, names_in
from headworks.model.limits import NAME
from headworks.model.releases.releases import OF_FILES, Deployment, Release
from headworks.model.state import State
from headworks.store import Delete, Op, Put, Store
from headworks.system.loop.controller import Controller
from headworks.system.processes.dropped_archives import archives_in

DIRECTORIES = ("deploy", "version", "upgrade")
RESULT_CHARS_MAX = 1000
WRITES_MAX = 100  # in one transaction
RETRY_S = 5.0  # on a full disk


class AppTree:
    """Keeps the entries up to date. Set `changed` to request an update."""

    def __init__(self, home: str, controller: Controller, store: Store) -> None:
        self._modules, self._controller, self._store = Path(home, Layout.APPS), controller, store
        self._written: dict[str, dict[str, bytes]] = {}  # by app
        self.changed = asyncio.Event()

    def on_commit(self, _: State, keys: set[str]) -> None:
        """Request an update if the commit changed releases or upgrades."""
        if names_in(keys, "releases", "upgrade"):
            self.changed.set()

    async def follow(self) -> None:
        """Run until cancelled."""
        while True:
            await self.changed.wait()
            self.changed.clear()
            try:
                await self._update()
            except Unavailable, OSError:
                self._written.clear()  # the outcome of a write may be unknown
                await asyncio.sleep(RETRY_S)
                self.changed.set()

    async def _update(self) -> None:
        state = self._controller.state
        releases = sorted(
            (release for release in state.releases.values() if release.app != OF_FILES),
            key=lambda release: release.number,
        )
        desired = {
            release.app: dict(upgrade_entries(state, state.deployments.get(release.app))) for release in releases
        }
        for app in desired.keys() | self._written.keys():
            number = state.deployments[app].current if app in state.deployments else 0
            current = name_of(state, app, number) if number else ""
            await asyncio.to_thread(AppFolder(self._modules.parent, app).link_current, current)
        for app, key, value in await asyncio.to_thread(lambda: list(_directory_entries(self._modules, releases))):
            desired.setdefault(app, {})[key] = value
        for app in desired.keys() | self._written.keys():
            entries = {f"/app/{app}/{key}": value for key, value in desired.get(app, {}).items()}
            await self._write(app, {key: value for key, value in entries.items() if not key_fault(key)})

    async def _write(self, app: str, desired: Mapping[str, bytes]) -> None:
        stored = self._written[app] if app in self._written else await self._read(app)
        ops: list[Op] = [Put(key, value) for key, value in desired.items() if stored.get(key) != value]
        ops += [Delete(key) for key in stored.keys() - desired.keys()]
        for batch in batched(ops, WRITES_MAX):
            await self._store.txn((), batch)
        self._written[app] = dict(desired)

    async def _read(self, app: str) -> dict[str, bytes]:
        entries = [
            entry for prefix in DIRECTORIES for entry in (await self._store.list(f"/app/{app}/{prefix}")).entries
        ]
        return {entry.key: entry.value for entry in entries if entry.key != deployment_key(app)}


def upgrade_entries(state: State, deployment: Deployment | None) -> Iterator[tuple[str, bytes]]:
    """Yield `from`, `to` and `queue`. A failed or cancelled release remains `to` until the rollback ends. Pure."""
    if deployment is None:
        return
    rollout, numbers = deployment.rollout, (0, 0)
    if rollout is not None:
        numbers = (rollout.new, rollout.old) if rollout.is_asked_back else (rollout.old, rollout.new)
    queued = deployment.queued[0] if deployment.queued is not None else 0
    for key, number in zip(("from", "to", "queue"), (*numbers, queued), strict=True):
        yield f"upgrade/{key}", name_of(state, deployment.app, number).encode() if number else b""


def _directory_entries(modules: Path, releases: list[Release]) -> Iterator[tuple[str, str, bytes]]:
    """Yield the app, relative key and value for each release directory and archive."""
    for release in releases:
        if (modules / release.app / "version" / release.name).is_dir():
            metadata = {"number": release.number, "digest": release.digest, "source": release.source}
            yield release.app, f"version/{release.name}", msgspec.json.encode(metadata)
    for archive, is_done in archives_in(modules):
        app, result = archive.path.parents[1].name, ""
        with suppress(OSError):
            result = Path(f"{archive.path}{RESULT}").read_text("utf-8", "replace").strip() if is_done else ""
        if NAME.fullmatch(app):
            metadata = {"size_bytes": archive.size_bytes, "result": result[:RESULT_CHARS_MAX]}
            yield app, f"deploy/{archive.path.name}", msgspec.json.encode(metadata)
