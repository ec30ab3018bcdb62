"""Types for placing the units of deployed apps on nodes.

A unit declares eligible nodes with `node:` and its resource requests with `needs:`. `core/cluster/placement.py`
computes the assignment of each node.
"""

from typing import Any

import msgspec

NODE_LEASE_S = 6.0  # a node without a heartbeat for this long is considered lost
UNIT_LEASE_S = 6.0  # the default `lease:` of a singleton
STAYS = "but it stays there"  # part of the reason for an instance that keeps its node

Here = tuple[int, ...] | None  # the instance numbers of a unit on one node; None: the whole unit


class NodeChoice(msgspec.Struct, frozen=True):
    """Selects nodes that have one of these names, or all of these labels. With neither, any node matches."""

    names: tuple[str, ...] = ()
    labels: dict[str, str] = {}
    every: bool = False  # one instance on each matching node

    def __str__(self) -> str:
        """The notation of the configuration file."""
        if self.labels:
            labels = f"{{{', '.join(f'{name}: {value}' for name, value in self.labels.items())}}}"
            return f"{{every: {labels}}}" if self.every else labels
        return " ".join(self.names) or ("every" if self.every else "any")


def may_move(node: NodeChoice | None) -> bool:
    """Whether placement can choose between several nodes for an instance."""
    return node is not None and not node.every and len(node.names) != 1


def is_placed_singly(node: NodeChoice | None, instances: int | None, concurrency: int | None) -> bool:
    """Whether instances are placed individually, as opposed to the unit as a whole."""
    return instances is not None and concurrency is None and not (node is not None and node.every)


def same_placement(first: NodeChoice | None, other: NodeChoice | None) -> bool:
    """Whether two units are guaranteed to run on the same nodes."""
    return first == other and not may_move(first)


class Needs(msgspec.Struct, frozen=True):
    """The resources that placement reserves for one instance. They are not enforced as limits."""

    memory_bytes: int = 0
    cpus: float = 0.0
    # Set only by `PlacedUnit.of`. They are stored here because `PlacedUnit` rejects unknown fields.
    capabilities: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    storage: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET


def required_capabilities(needs: Needs | None) -> tuple[str, ...]:
    """Return the capabilities that placement requires of a node."""
    return () if needs is None or needs.capabilities is msgspec.UNSET else needs.capabilities


class Node(msgspec.Struct, frozen=True):
    """A node as seen by placement. `memory_bytes` and `cpus` are its capacity for units; None is unlimited."""

    name: str
    labels: dict[str, str] = {}
    memory_bytes: int | None = None
    cpus: float | None = None
    draining: bool = False
    gone_at: float | None = None  # when it was considered lost (steady); None while it is alive
    ends_runs: bool = True  # its boot process is new enough for singletons
    stuck_with: frozenset[str] | None = None  # as in `NodeReport`
    unready: frozenset[str] = frozenset()  # apps whose current release it cannot start now; other nodes are preferred
    unfit: frozenset[str] = frozenset()  # apps whose current release it failed to prepare; movable units avoid it
    capabilities: frozenset[str] = frozenset()
    edge: bool = False

    def lacks(self, needs: Needs | None) -> list[str]:
        """Return the required capabilities that it does not have."""
        return [name for name in required_capabilities(needs) if name not in self.capabilities]

    @property
    def is_open(self) -> bool:
        """Whether it can host units."""
        return not self.draining and self.gone_at is None

    @property
    def accepts_units(self) -> bool:
        """Whether it accepts additional units."""
        return self.is_open and self.stuck_with is None

    def has_given_up(self, unit: str) -> bool:
        """Whether it cedes a leased unit to other nodes."""
        return self.stuck_with is not None and unit not in self.stuck_with


class Assignments(msgspec.Struct, frozen=True):
    """The result of placement: for each node, the instance numbers by full unit name.

    `reasons` explains why an instance (`shop/api.2` or `shop/poller@edge-1`) is unplaced or has yet to move. `again_at`
    is when to recompute if nothing changes earlier (steady).
    """

    by_node: dict[str, dict[str, Here]] = {}
    reasons: dict[str, str] = {}
    again_at: float | None = None
    basis: Any = None  # the inputs, which let the next computation be incremental
