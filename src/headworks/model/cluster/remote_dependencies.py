"""The entries of the cluster store for dependencies between units on different nodes.

    /awaited/NODE                      NodeInstances   for `depends_on`: the current state of a node's instances
    /reached/APP/INSTANCE/CONDITION    Reached         for `after`: the last run on any node that met a condition
    /told/APP/INSTANCE/CONDITION/0|1   LastReached     the last such run of each node, for deduplication

The first is state, which a node replaces as a whole. The second is an event: it outlives its node and its unit, and
each trigger remembers the last one that it handled.

Read next: `system/cluster/apps/awaited_units.py` writes and reads them, and `core/cluster/remote_dependencies.py`
applies them on a node.
"""

from typing import Any, Literal

from msgspec import Struct

from headworks.model.scheduling.triggers import Condition

AWAITED, REACHED, TOLD = "/awaited", "/reached", "/told"


class OtherInstance(Struct, frozen=True, omit_defaults=True):
    """An instance as published to other nodes.

    `holds` lists the conditions that it meets. `why` is a sentence ending that explains the others, and `hopeless`
    means that they need intervention. `version` is the release of a release task, such as a migration.

    For `follow`, `run` holds the latest run number and the number of restarts after failures. `has_ended`: it has no
    run, or that run is stopping. `is_stopped`: nor should it run. `is_changing`: an update or restart is pending.
    """

    name: str
    node: str
    holds: tuple[Condition, ...] = ()
    why: str = ""
    hopeless: bool = False
    version: str = ""
    run: tuple[int, int] = (0, 0)
    has_ended: bool = False
    is_stopped: bool = False
    is_changing: bool = False
    ports: tuple[int, ...] = ()  # of a grant (`core/cluster/remote_bindings.py`): the ports that its client needs


class NodeInstances(Struct, frozen=True):
    """The instances of a node that others depend on. `started_at` identifies its system process, as in heartbeats."""

    started_at: float = 0.0
    instances: tuple[OtherInstance, ...] = ()


class Reached(Struct, frozen=True, omit_defaults=True):
    """A run met a condition at the wall-clock time `at`.

    `version` is the release that its node had. `kind`, `text` and `data` come from the corresponding history event.
    `serial` counts the runs published under this key.
    """

    run: str
    at: float
    version: str = ""
    kind: str = ""
    text: str = ""
    data: dict[str, Any] = {}
    node: str = ""
    serial: int = 0

    @property
    def id(self) -> str:
        """A unique ID, even among runs with the same number on different nodes."""
        return f"{self.run.partition('@')[0]} {self.at!r}"


class LastReached(Struct, frozen=True):
    """The number and time of each node's last published run. `serial` is as in `Reached`."""

    runs: dict[str, tuple[int, float]] = {}
    serial: int = 0


class RemoteUnits(Struct, frozen=True):
    """A node's view of the others, with `instances` by unit and `reached` by `reached_name`.

    `source` is `pending` until the cluster store first responds, or `away` if it does not. After that, the last
    response stays valid. `none` means that this home has left the cluster.
    """

    source: Literal["pending", "store", "away", "none"] = "pending"
    instances: dict[str, tuple[OtherInstance, ...]] = {}
    reached: dict[str, Reached] = {}


def reached_name(instance: str, condition: str) -> str:
    """`shop/load.2/succeeded`: the end of the key of a `Reached`."""
    return f"{instance}/{condition}"
