"""The resources of the cluster that units declare, and the resulting permissions of an edge node. Values only.

    /app/APP/access/NUMBER    ReleaseAccess    written by the server that deploys the release

Read next: `core/cluster/edge_grants.py`.
"""

from msgspec import Struct

from headworks.foundation.regexes import regex

EDGE_LABELS = {"role": "edge"}
NODE_VARIABLE = regex(r"\$\{(?:node|label:([^}]*))\}")
GROUP_SEPARATORS = ".:"


class UnitAccess(Struct, frozen=True, omit_defaults=True):
    """The resources of a unit. In a release, names may contain `${node}` and `${label:NAME}`."""

    read: tuple[str, ...] = ()  # shared topics
    write: tuple[str, ...] = ()
    services: tuple[str, ...] = ()  # full names of units with published ports
    # Consumer groups and transactional IDs. Each covers the names that extend it after one of `GROUP_SEPARATORS`.
    groups: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    positions: tuple[str, ...] = ()  # the topics of `write` in which a stage commits offsets


class ReleaseAccess(Struct, frozen=True):
    """The resources of a release's units, by their names in the app."""

    units: dict[str, UnitAccess] = {}


class EdgeGrant(UnitAccess, frozen=True):
    """Everything that one edge node may use."""

    apps: frozenset[str] = frozenset()  # with a release, current or not, that may run on the node
    releases: frozenset[tuple[str, str]] = frozenset()  # these releases, by app and name
    units: frozenset[str] = frozenset()  # full names, in the releases that are in use

    def may_connect(self, entry: str) -> bool:
        """Whether the node may use a published port, which is named `UNIT` or `UNIT:PORT`."""
        return entry in self.services or entry.partition(":")[0] in self.services
