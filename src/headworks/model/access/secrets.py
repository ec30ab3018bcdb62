"""Versions of secrets, and the rules for replacing one node's copy with another's. Pure.

A *shared* secret has a version. A *local* one, such as a file that an operator wrote, has none and never leaves its
node. Versions are ordered only within a lineage, so unrelated secrets of the same name never overwrite each other.
"""

from collections.abc import Iterable

from msgspec import Struct

from headworks.model.state import Verb

# Servers learn a new password before the tasks that log in to them, and those tasks update the accounts of clients.
SEALED = "/sealed"  # in the cluster store: the secrets that are queued for edge nodes
RESTART_PHASES: tuple[Verb, ...] = ("restart", "run", "restart")


class SecretVersion(Struct, frozen=True, order=True):
    """One change of a shared secret."""

    serial: int  # microseconds since the epoch, raised above all known versions
    lineage: str
    removed: bool = False
    restart: bool = True  # whether a node that catches up restarts the affected units


class SecretCopy(Struct, frozen=True, omit_defaults=True):
    """The state of a secret on one node, without its value."""

    exists: bool = False
    version: SecretVersion | None = None
    used_by: tuple[str, ...] = ()
    requested: bool = False  # by a release that the node tried to prepare
    is_binding: bool = False  # the password of a binding
    affected: dict[str, int] = {}  # instances to restart or run after a change, with an index into `RESTART_PHASES`

    @property
    def is_needed(self) -> bool:
        """Whether the node must receive changes."""
        return self.exists or self.requested or bool(self.used_by)

    def conflicts_with(self, version: SecretVersion) -> bool:
        """Whether storing this version would destroy an unrelated value."""
        return self.exists and (self.version is None or self.version.lineage != version.lineage)


class SecretChange(Struct, frozen=True):
    """The result of setting or removing a secret."""

    name: str
    shared: bool
    nodes: list[str]  # that have stored the change; empty outside a cluster
    pending: dict[str, str] = {}  # nodes that have not confirmed it, with the reason
    affected: dict[str, int] = {}  # as in `SecretCopy`, for all nodes
    schema: str = "hw.secret/1"
    offline: list[str] = []  # edge nodes that receive the change when they reconnect


def successor(local: SecretCopy, copies: Iterable[SecretCopy]) -> SecretVersion | None:
    """The version that a node should fetch. None if it is up to date, or if the choice is ambiguous."""
    versions = sorted(copy.version for copy in (local, *copies) if copy.version is not None)
    newest = {version.lineage: version for version in versions}
    if not local.exists:
        live = [version for version in newest.values() if not version.removed]
        return live[0] if len(live) == 1 else None
    if local.version is None or newest[local.version.lineage] == local.version:
        return None
    return newest[local.version.lineage]


def next_version(copies: Iterable[SecretCopy], now: float, lineage: str) -> SecretVersion:
    """A version that supersedes the first shared copy. `lineage` is used if there is none."""
    versions = [copy.version for copy in copies if copy.version is not None]
    serial = max([int(now * 1e6), *(version.serial + 1 for version in versions)])
    versions.sort(key=lambda version: version.removed)
    return SecretVersion(serial, versions[0].lineage if versions else lineage)


def status_of(local: SecretCopy, copies: list[SecretCopy]) -> str:
    """Classify a copy for `hw secret ls`."""
    if not local.exists:
        return "missing"
    if local.version is None:
        return "local"
    if successor(local, copies) is not None:
        return "outdated"
    return "conflict" if any(copy.version and copy.conflicts_with(local.version) for copy in copies) else "shared"
