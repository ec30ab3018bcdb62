"""Lists, revokes and resumes grants while the platform is stopped, during which sshd still accepts their keys."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import cast

import msgspec

from headworks.client import responses
from headworks.client.boot import pid_of
from headworks.client.changes import DirectChange
from headworks.errors import Denied, Unavailable
from headworks.home import Layout
from headworks.model.cluster.merged_response import Unreachable
from headworks.native.accounts import effective_uid, owner_uid
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file
from headworks.nodes.identity import load
from headworks.system.access.registry import GrantRegistry
from headworks.system.api.access.access import GrantList, grant_shapes


def stored_grants(home: Path, *, revoke: str | None = None, resume: bool = False) -> responses.GrantList:
    """Make the requested change, and return `hw.access/1`. The next start updates `authorized_keys`."""
    with _kept_stopped(home):
        registry = GrantRegistry(home)
        if revoke is not None:
            change = DirectChange(home, "access rm", [revoke])  # first, since callers may revoke their own grant
            registry.revoke(registry.matching(revoke))
            change.finish("done")
        if resume:
            registry.resume()
            DirectChange(home, "access resume").finish("done")
        grants = grant_shapes(registry, registry.grants())
    identity = load(home)
    has_peers = identity is not None and not identity.edge
    unconfirmed = [Unreachable("the cluster", "this server is stopped")] if has_peers else []
    return cast(responses.GrantList, msgspec.to_builtins(GrantList(grants, unconfirmed)))


@contextmanager
def _kept_stopped(home: Path) -> Iterator[None]:
    """Hold the boot lock. A system process caches the grants, so it would miss a change and later undo it."""
    if owner_uid((home / Layout.RUNTIME).stat()) != effective_uid():
        raise Denied("cannot use the grants of a stopped platform as another user", hint="run this as its user")
    busy = Unavailable("cannot use the grants: the platform is busy", hint="try again, or run `hw down` first")
    (home / Layout.BOOT_FOLDER).mkdir(mode=0o711, exist_ok=True)
    with open(open_descriptor(home / Layout.BOOT_LOCK, os.O_RDWR | os.O_CREAT, 0o600), "rb") as lock:
        try:
            lock_file(lock, wait=False)
        except BlockingIOError:
            raise busy from None
        if pid_of(home, "system") is not None:  # it outlives a killed boot process
            raise busy
        yield
