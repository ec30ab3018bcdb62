"""Declares, awaits and removes replicated services through the API of any server node."""

import json
import os
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.client import Client
from headworks.client.responses import ReplicatedServices
from headworks.config.recipes.definitions import BACKUP_SOURCE_FILE, read_definitions, read_record, write_record
from headworks.errors import Conflict, Error, NotFound, Refused
from headworks.exit_codes import Exit
from headworks.model.cluster.replication import Definition, ServiceHealth
from headworks.model.recipes import provisions
from headworks.nodes import topic_location
from headworks.operations.services import conda, maven
lazy from headworks.config import Checks, ConfigError, load
lazy from headworks.config.recipes.recipe import is_shipped
lazy from headworks.config.recipes.replication import new_definition

REQUEST_TIMEOUT_S = 180.0
POLL_S = 1.0
FAILURE_GRACE_S = 90.0  # servers and hooks may fail until their peers have started
UNREACHABLE_GRACE_S = 15.0
WAIT_S = 1800.0
RECOVERY_REVISIONS = 1000  # outranks the revisions that lost nodes have stored since a backup
Progress = Callable[[str], object]


class Incomplete(Error):
    """The definition is stored, but not all nodes have applied it. They keep trying."""

    code = "replicas_incomplete"
    exit_code = Exit.UNMET


def declare(
    client: Client,
    name: str,
    settings: Mapping[str, Any],
    *,
    managed_by: str = "",
    force: bool = False,
    renew: Collection[str] = (),
    accounts: Iterable[provisions.Client] | None = None,
) -> Definition:
    """Create or change a service from the keys of its declaration. The nodes in `renew` get new members."""
    definition = _load(client, name, json.dumps(settings, ensure_ascii=False), renewed_nodes=frozenset(renew))
    if accounts is not None:
        definition = replace(definition, accounts=tuple(sorted(accounts)))
    return submit(client, definition, managed_by=managed_by, force=force)


def upgrade(client: Client, old: Definition, version: str) -> Definition:
    """Move a service to the current shipped recipe, and optionally to another server version."""
    settings = _declaration(old, [member.node for member in old.members])
    definition = _load(client, old.name, settings, upgrades={old.name: version})
    return submit(client, definition, managed_by=old.managed_by)


def replace_member(client: Client, old: Definition, node: str, successor: str) -> Definition:
    """Replace the member on `node` with a new, empty one on `successor`, which may be the same node."""
    nodes = [member.node for member in old.members]
    if node not in nodes:
        raise NotFound(f"cannot find a member of {old.name} on {node}", hint=f"its nodes are {', '.join(nodes)}")
    settings = _declaration(old, [successor if name == node else name for name in nodes])
    return submit(client, _load(client, old.name, settings, renewed_nodes=frozenset({node})))


def recovery_source(client: Client, old: Definition, node: str, *, empty: bool) -> str:
    """The node on which a service can be recovered: `node`, or else the only one that qualifies."""
    prefix, service = f"cannot recover {old.name}", health(client, old.name)
    if old.managed_by:
        raise Refused(f"{prefix}: it is managed by `{old.managed_by}`", hint="see `hw store recover`")
    survivors = [member.node for member in service.members if member.state != "unreachable"]
    if len(service.synced) >= service.required and 2 * len(survivors) >= len(service.members):
        raise Conflict(f"{prefix}: it has {service.summary}", hint="replace a lost member with `hw service replace`")
    if empty:
        return node or topic_location.read(client.home).here
    if not survivors or node not in ("", *survivors):
        hint = "start or restore the node of a member, or start without any data with --empty"
        raise Refused(f"{prefix}: it has no reachable member{f' on {node}' if node else ''}", hint=hint)
    if not node and len(survivors) > 1:
        hint = f"name the one with the newest data: `hw service recover {old.name} NODE`"
        raise Refused(f"{prefix}: it has members on {', '.join(survivors)}", hint=hint)
    return node or survivors[0]


def recovered(client: Client, old: Definition, node: str, *, empty: bool) -> Definition:
    """The definition with a single member on `node`, which keeps its data unless `empty`. Submit it with `force`."""
    is_outdated = is_shipped(old.recipe) and not old.provision.recover
    checks: dict[str, Any] = {"upgrades": {old.name: old.version}} if is_outdated else {}
    renewed = {member.node for member in old.members if empty or member.node != node}
    new = _load(client, old.name, _declaration(old, [node]), renewed_nodes=frozenset(renewed or {""}), **checks)
    new = replace(new, founders=new.members, revision=new.revision + RECOVERY_REVISIONS)
    if empty:
        return replace(new, cluster_id=new_definition(old.name).cluster_id, recovery="")
    if not new.provision.recover or new.members[0] not in old.members:
        reason = f"{node} has rejoined without its member" if new.provision.recover else "its recipe has no `recover`"
        raise Refused(f"cannot recover {old.name}: {reason}", hint="start without any data with --empty")
    return replace(new, recovery=os.urandom(8).hex())


def set_accounts(client: Client, name: str, accounts: Iterable[provisions.Client]) -> Definition:
    """Replace the accounts that do not belong to bound units."""
    old = _require_definition(client, name)
    return submit(client, replace(old, accounts=tuple(sorted(accounts))), managed_by=old.managed_by)


def submit(client: Client, definition: Definition, *, managed_by: str = "", force: bool = False) -> Definition:
    """Store an edited definition as the next revision, unless nothing has changed."""
    name, old = definition.name, read_definitions(client.home).get(definition.name)
    if old is not None and not old.removed and old.managed_by != managed_by:
        raise Refused(f"cannot change {name}: it is managed by `{old.managed_by or 'hw apply'}`")
    env = _download_env()
    if definition == old and (env == definition.download_env or not _has_failed(client, name)):
        return definition
    definition = replace(
        definition, revision=definition.revision + 1, managed_by=managed_by, forced=force, download_env=env
    )
    client.call("PUT", f"/v1/replicated/{name}", msgspec.to_builtins(definition), timeout_s=REQUEST_TIMEOUT_S)
    return read_definitions(client.home)[name]


def record_backup_source(home: Path) -> None:
    """Save this shell's package source, from which the other servers install the programs for `backup:`."""
    if (env := _download_env()) and env != read_record(home, BACKUP_SOURCE_FILE, dict[str, str]):
        write_record(home, BACKUP_SOURCE_FILE, env)


def health(client: Client, name: str) -> ServiceHealth:
    """The current state of a service's members."""
    response = client.fetch(ReplicatedServices, "GET", f"/v1/replicated/{name}", timeout_s=REQUEST_TIMEOUT_S)
    return msgspec.convert(response["services"][0], ServiceHealth)


def wait(client: Client, name: str, progress: Progress = lambda _: None, timeout_s: float = WAIT_S) -> None:
    """Wait until all members run the current definition and have caught up. Raises Incomplete."""
    deadline, shown, failing_since = time.monotonic() + timeout_s, set[str](), dict[str, float]()
    while True:
        service, now = health(client, name), time.monotonic()
        pending = [member for member in (*service.members, *service.leaving) if member.pending]
        if not pending:
            return
        is_starting = any(member.state == "starting" and not member.failed for member in pending)
        failing_since = {member.node: failing_since.get(member.node, now) for member in pending if member.failed}
        for member in pending:
            needs_operator = member.state in ("unreachable", "stopped", "failed")
            if is_starting and not needs_operator:
                failing_since.pop(member.node, None)
            grace_s = UNREACHABLE_GRACE_S if needs_operator else FAILURE_GRACE_S
            if now > min(deadline, failing_since.get(member.node, now) + grace_s):
                hint = f"the change is saved, and the nodes keep trying; see `hw logs {name}@{member.node}`"
                raise Incomplete(f"{name} is incomplete on {member.node}: {member.pending}", hint=hint)
            if (line := f"{name}@{member.node}: {member.pending.partition(' (')[0]}") not in shown:
                shown.add(line)
                progress(line)
        time.sleep(POLL_S)


def await_local_members(client: Client, progress: Progress, timeout_s: float) -> None:
    """Give this node's members time to start and catch up. The caller must still check their state."""
    deadline, local_node = time.monotonic() + timeout_s, topic_location.read(client.home).here

    def is_catching_up(name: str) -> bool:
        return any(
            item.node == local_node and item.state in ("starting", "syncing") for item in health(client, name).members
        )

    with suppress(Error):
        for name, definition in read_definitions(client.home).items():
            if not definition.removed and is_catching_up(name):
                progress(f"waiting for {name} to catch up")
                while time.monotonic() < deadline and is_catching_up(name):
                    time.sleep(POLL_S)


def remove(client: Client, name: str, progress: Progress = lambda _: None, managed_by: str = "") -> list[str]:
    """Stop all members and delete their data. Returns the unreachable nodes, which do so when they recover."""
    old = _require_definition(client, name)
    unreachable = [member.node for member in health(client, name).members if member.state == "unreachable"]
    tombstone = replace(old, members=(), former=(*old.former, *old.members), files={}, removed=True)
    submit(client, tombstone, managed_by=managed_by, force=True)
    wait(client, name, progress)
    return unreachable


def _declaration(definition: Definition, nodes: list[str]) -> str:
    return f"{{nodes: {json.dumps(nodes)}, {definition.settings.removeprefix('{')}"


def _has_failed(client: Client, name: str) -> bool:
    return any(member.failed and member.state in ("failed", "synced") for member in health(client, name).members)


def _download_env() -> dict[str, str]:
    """The nodes download without a shell. Values with credentials are not stored."""
    paths, proxies = (
        (conda.SOURCE_VARIABLE, maven.SOURCE_VARIABLE, "SSL_CERT_FILE"),
        ("http_proxy", "https_proxy", "no_proxy"),
    )
    return {
        name: os.path.abspath(value) if name in paths and "://" not in value else value
        for name, value in os.environ.items()
        if (name in paths or name.lower() in proxies) and value and "@" not in value
    }


def _require_definition(client: Client, name: str) -> Definition:
    if (definition := read_definitions(client.home).get(name)) is None:
        raise NotFound(f"cannot find the replicated service {name!r}", hint="see `hw service ls`")
    return definition


def _load(client: Client, name: str, settings: str, **checks: Any) -> Definition:
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "platform.yaml")
        file.write_text(f"platform: cluster\nservices:\n  {json.dumps(name)}: {settings}\n")
        try:
            return load(file, checks=replace(Checks.here(client.home), **checks)).provisioning.replicated[name]
        except ConfigError as error:
            raise Refused(f"cannot declare {name}: {error.errors[0].message}", hint=error.errors[0].hint) from None
