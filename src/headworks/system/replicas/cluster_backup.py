"""Extends the `backup:` of one server to all others.

The declaring server publishes its settings as a definition without members, which reaches every server as those of
replicated services do, and stays there if the declaring server is lost. A server without its own `backup:` runs the
tasks from that definition.
"""

import asyncio
import json
import os

from msgspec.structs import replace

from headworks.config.recipes.definitions import BACKUP_SOURCE_FILE, read_record, write_record
from headworks.config.recipes.pins import admin_secret
from headworks.model.cluster.replication import Definition, ReplicaMember
from headworks.model.offsite import RECIPE, TASK, OffsiteSettings, offsite_settings
from headworks.model.recipes.provisions import Provision
from headworks.model.state import State
from headworks.system.replicas.member import LocalMember, MemberCatalog

PUBLISHED_FILE = f"{TASK}.published"  # the settings and the package source that this server has published last


def declared_backup(state: State) -> OffsiteSettings | None:
    """The `backup:` in this node's own platform.yaml."""
    settings = offsite_settings(state.spec)
    return None if settings is None or settings.task.replica_of else settings


async def publish_backup(catalog: MemberCatalog) -> None:
    """Publish this server's `backup:` when it has changed. As for replicated services, the last change wins."""
    home, identity = catalog.context.home, catalog.context.nodes.identity
    if identity is None or identity.edge:
        return
    declared, old = declared_backup(catalog.context.controller.state), catalog.current().get(TASK)
    text, published = _declaration(declared) if declared else "", read_record(home, PUBLISHED_FILE, str) or ""
    source = read_record(home, BACKUP_SOURCE_FILE, dict[str, str]) or {}
    record = f"{text}\n{json.dumps(source, sort_keys=True)}" if declared and source else text
    is_live = old is not None and not old.removed
    if (record == published and (old is not None or not text)) or (old is not None and not old.is_backup and is_live):
        return
    files, key = catalog.secrets.files, admin_secret(TASK)
    if declared is not None and not is_live:
        await asyncio.to_thread(files.share, key)
    # A server with a key of its own keeps its settings to itself, since its kit would not open the other backups.
    if (
        files.copy(key).version is not None
        if declared
        else old is not None and old.settings == published.split("\n")[0]
    ):
        provision = Provision(RECIPE, units=(f"main/{TASK}", f"main/{TASK}-drill"))
        new = Definition(TASK, "", (), (), settings=text, provision=provision, is_backup=True, removed=declared is None)
        stamp = {"revision": old.revision + 1 if old else 1, "change_id": os.urandom(8).hex()}
        await catalog.accept(replace(new, authority=files.new_lineage(), download_env=source, **stamp))
    await asyncio.to_thread(write_record, home, PUBLISHED_FILE, record)


def _declaration(settings: OffsiteSettings) -> str:
    """The value of `backup:` as YAML. References to secrets are kept."""
    env = {name: value for name, value in settings.task.env.items() if not name.startswith("BACKUP_")}
    if env.get("RESTIC_PASSWORD") == f"${{secret:{admin_secret(TASK)}}}":
        del env["RESTIC_PASSWORD"]
    intervals = {"every": settings.every_s, "keep_for": settings.keep_s, "drill_every": settings.drill_every_s}
    block = {name: f"{value:.0f}s" for name, value in intervals.items()} | {"to": env.pop("RESTIC_REPOSITORY")}
    more: dict[str, object] = {"env": env, "exclude": settings.exclude, "drill_directory": settings.drill_directory}
    more["append_only"] = settings.append_only
    if settings.verify_bytes is not None:
        more["verify_per_day"] = f"{settings.verify_bytes}B"
    return json.dumps(block | {name: value for name, value in more.items() if value}, ensure_ascii=False)


class BackupTasks(LocalMember):
    """This server's copy of the cluster's backup tasks."""

    def on_commit(self, state: State) -> None:
        """The server's own `backup:` replaces the tasks, and they return when it is removed."""
        if self._applied is not None and not self._definition.removed and state.unit(self._definition.unit) is None:
            self.wake.set()

    async def _reconcile(self, definition: Definition) -> bool:
        units = {}
        if not definition.removed and declared_backup(self._state) is None:
            await self._fetch_secrets(definition, [], is_member=True)
            units = await self._prepared(definition, ReplicaMember(1, self._catalog.node, {}))
        await self._commit(units if declared_backup(self._state) is None else {})
        self._applied, self._waiting = (definition.stamp, []), ""
        return definition is self._definition
