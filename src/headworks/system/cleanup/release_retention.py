"""Applies the retention policy of `core/releases/release_history.py` to the release directories of this node."""

from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from headworks.core.releases import release_history
from headworks.core.releases.deployed_apps import directories_in_use, releases_of
from headworks.core.releases.release_history import History
from headworks.foundation.timeline import timeline_above
from headworks.host.releases.build_records import forget
from headworks.host.releases.folders import AppFolder, remove_old
from headworks.host.releases.shared_paths import reconcile, releases_with_data
from headworks.host.releases.shared_sources import forget_sources
from headworks.model.state import State
from headworks.system.context import SystemContext

PUSH_S_MAX = 600.0  # between the two hooks of a git push; an older marker belongs to an interrupted push


class ReleaseRetention:
    """Reads the latest committed state on each call, so that it can run in a thread."""

    def __init__(self, context: SystemContext) -> None:
        self._home, self._controller, self._nodes = Path(context.home), context.controller, context.nodes

    def essential(self, app: str) -> set[str]:
        """Return the names of the releases that the disk cleaner must not delete."""
        state = self._controller.state
        history = self._history(state, app)
        if history is None:
            return {release.name for release in releases_of(state, app)}
        essential = {history.names[number] for number in release_history.essential(history)}
        return essential | _pinned(state, app) | releases_with_data(AppFolder(self._home, app))

    def prune(self, app: str) -> list[str]:
        """Delete the directories that exceed `keep:`, and return their names. Directories that are being built are
        locked, and `remove_old` skips them.
        """
        app_dir = AppFolder(self._home, app)
        if not app_dir.versions.is_dir():
            return []
        reconcile(app_dir)  # the next deployment reports failures
        removed = list(remove_old(app_dir, lambda: self._retained(app_dir) | releases_with_data(app_dir)))
        forget(app_dir)
        forget_sources(app_dir)
        return removed

    def _retained(self, app_dir: AppFolder) -> set[str]:
        state, app, on_disk = self._controller.state, app_dir.name, _modified(app_dir.versions)
        history = self._history(state, app)
        keep = release_history.keep_of(state, app, history.current) if history is not None else 0
        if history is None or history.pending or not keep or _is_receiving_push(app_dir):
            return set(on_disk)
        releases = releases_of(state, app)
        known, newest_at = {release.name for release in releases}, max(release.at for release in releases)
        unannounced = {name for name, at in on_disk.items() if name not in known and at >= newest_at}
        present = {number: name for number, name in history.names.items() if name in on_disk}  # only these count
        retained = {present[number] for number in release_history.retained(replace(history, names=present), keep)}
        return retained | unannounced | _pinned(state, app)

    def _history(self, state: State, app: str) -> History | None:
        """Return None for an app that may be a cluster app until the cluster store has responded."""
        cluster = self._nodes.apps
        if cluster is None or cluster.has_local_app(app):
            return release_history.local_history(state, app)
        registry = cluster.registry
        if registry.mirror.place is None:
            return None
        if (shared := registry.apps.get(app)) is None:
            return release_history.local_history(state, app)
        return release_history.cluster_history(shared, registry.releases.get(app, {}), registry.wanted.get(app))


def _pinned(state: State, app: str) -> set[str]:
    """Return the releases that are in use or marked on this node, or prepared here and possibly not yet published."""
    local = release_history.local_history(state, app)
    marked = (release.name for release in releases_of(state, app) if release.kept or release.number in local.pending)
    return {*directories_in_use(state, app), *marked}


def _is_receiving_push(app_dir: AppFolder) -> bool:
    """Between `pre-receive` and `post-receive` no process holds the lock of the new release."""
    now = timeline_above(app_dir.repository).now()
    return any(now.age_s(at) < PUSH_S_MAX for at in _modified(app_dir.repository / "headworks").values())


def _modified(directory: Path) -> dict[str, float]:
    """Return the modification time of each entry."""
    times = {}
    for path in directory.glob("*"):
        with suppress(FileNotFoundError):
            times[path.name] = path.lstat().st_mtime
    return times
