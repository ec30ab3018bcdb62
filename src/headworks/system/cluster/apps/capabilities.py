"""Probes the optional features of this node. Placement compares them with `UnitSpec.capabilities`.

The results depend on the caller's user and cgroup, so they are valid only in the system process.
"""

import asyncio
from collections.abc import Callable
from functools import partial

from headworks.errors import Refused
from headworks.host.cgroups.delegation import require_cgroups
from headworks.host.containers.support import require_containers
from headworks.model.cluster.inventory import Capability

PROBE_EVERY_S = 30.0
# A probe raises Refused with the reason and the remedy. It must be cheap and have no side effects.
PROBES: dict[str, Callable[[], object]] = {
    "images": require_containers,
    "limits.cpus": partial(require_cgroups, ["cpu"]),
    "limits.memory": partial(require_cgroups, ["memory"]),
    "limits.pids": partial(require_cgroups, ["pids"]),
    "volumes": lambda: None,  # placement requires it; allocation is checked at each start
}


class CapabilityMonitor:
    """Keeps the names of the available capabilities current, for the node's report."""

    def __init__(self) -> None:
        self.available = _available(frozenset())  # before the first report, which would otherwise evict running units

    async def follow(self, on_change: Callable[[], None]) -> None:
        """Run until cancelled."""
        while True:
            await asyncio.sleep(PROBE_EVERY_S)
            if (available := await asyncio.to_thread(_available, self.available)) != self.available:
                self.available = available
                on_change()


def probe_capabilities(previous: frozenset[str] = frozenset()) -> dict[str, Capability]:
    """Run all probes. Capabilities in `previous` survive an inconclusive probe, such as one that cannot open a file."""
    capabilities = {}
    for name, probe in PROBES.items():
        try:
            probe()
            capabilities[name] = Capability(True)
        except Refused as error:
            capabilities[name] = Capability(False, error.message, error.hint)
        except OSError as error:
            capabilities[name] = Capability(name in previous, str(error))
    return capabilities


def _available(previous: frozenset[str]) -> frozenset[str]:
    return frozenset(name for name, capability in probe_capabilities(previous).items() if capability.available)
