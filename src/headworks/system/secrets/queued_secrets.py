"""Secrets that wait in the cluster store for an offline edge node, which alone can decrypt them.

    /sealed/NODE/NAME    written by a server, and deleted by the node once it has stored the value

Read next: `nodes/sealing.py`.
"""

import asyncio
from pathlib import Path

from headworks.errors import Error, Unavailable
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.access.secrets import SEALED
from headworks.model.health.conditions import Condition
from headworks.nodes.certificates import made
from headworks.store import CreateRev, Delete
from headworks.system.context import SystemContext
from headworks.system.loop.tasks import repeat
from headworks.system.secrets.distribution import SecretDistribution

COMPONENT = "queued-secrets"
RETRY_S = 10.0
FAILED_RETRY_S = 60.0  # each attempt to decrypt starts a process


async def queue_secret(context: SystemContext, node: str, name: str, value: str) -> None:
    """Replace any value that is already waiting."""
    joined = context.nodes.joined
    check_in = joined and joined.apps.check_ins.mirror.values.get(node)
    if joined is None or not check_in or not check_in.sealing_key:
        hint = "it must be an edge node that has connected at least once"
        raise Unavailable(f"cannot queue the secret {name}: {node} has published no key", hint=hint)
    key = f"{SEALED}/{node}/{name}"
    result = await asyncio.to_thread(made, "seal", recipient=check_in.sealing_key, label=key, value=value)
    await joined.cluster_store.store.delete(key)  # the node identifies a value by the revision of its creation
    await joined.cluster_store.store.put(key, bytes.fromhex(result["sealed"]))


async def discard_queued(context: SystemContext, node: str, name: str = "") -> bool:
    """Delete a value that waits for a node, or all of them. Returns whether there was one."""
    if (joined := context.nodes.joined) is None:
        return False
    names = [queued for _, queued in await queued_secrets(context, node) if name in ("", queued)]
    for queued in names:
        await joined.cluster_store.store.delete(f"{SEALED}/{node}/{queued}")
    return bool(names)


async def queued_secrets(context: SystemContext, node: str = "") -> list[tuple[str, str]]:
    """The node and the name of each waiting value. Empty while the cluster store is unavailable."""
    joined = context.nodes.joined
    if joined is None or joined.members.cut_off_at:
        return []
    listing = await joined.cluster_store.store.list(f"{SEALED}/{node}".rstrip("/"))
    names = (entry.key.removeprefix(f"{SEALED}/").partition("/") for entry in listing.entries)
    return [(owner, name) for owner, _, name in names]


class SecretInbox:
    """Stores the secrets that were queued for this edge node, and restarts their users."""

    def __init__(self, context: SystemContext, distribution: SecretDistribution) -> None:
        self._nodes, self._home, self._distribution = context.nodes, Path(context.home), distribution
        self._conditions = context.controller.conditions

    async def follow(self) -> None:
        """Run until cancelled."""
        await repeat(self._turn, self._nodes.secret_queued)

    async def _turn(self) -> float | None:
        joined = self._nodes.joined
        if joined is None or not joined.sealed.values:
            self._conditions.set(COMPONENT, [])
            return None
        node, failures = joined.identity.name, []
        try:
            joined.members.check_holds_name()
            for name, sealed in list(joined.sealed.values.items()):
                key, revision = f"{SEALED}/{node}/{name}", joined.sealed.revisions.get(name, 0)
                try:
                    await self._store(key, name, sealed)
                except (Error, OSError) as error:
                    failures.append(_failure(node, name, error))
                else:
                    await joined.cluster_store.store.txn((CreateRev(key, revision),), (Delete(key),))
        except (Error, OSError) as error:
            log(f"cannot process the queued secrets: {error}; retrying")
            return RETRY_S
        self._conditions.set(COMPONENT, failures)
        return FAILED_RETRY_S if failures else None

    async def _store(self, key: str, name: str, sealed: bytes) -> None:
        node_key = await asyncio.to_thread((self._home / Layout.NODE_KEY).read_text, encoding="ascii")
        result = await asyncio.to_thread(made, "unseal", node_key=node_key, label=key, sealed=sealed.hex())
        await self._distribution.set_local(name, result["value"])


def _failure(node: str, name: str, error: Error | OSError) -> Condition:
    """The value stays queued, so the condition lasts until the value is stored, replaced or withdrawn."""
    cause = error.message if isinstance(error, Error) else error.strerror
    return Condition(
        f"queued-secret:{name}",
        f"the secret {name} that was queued for {node} cannot be stored: {cause}",
        f"run `hw secret set {name} --node {node}` again, or withdraw it with `hw secret rm {name} --node {node}`",
        "hw secret ls",
    )
