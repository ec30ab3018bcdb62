"""The memory, CPU and process limits of a run, and its usage as counted by its cgroup."""

from msgspec import Struct

CPU_PERIOD_S = 0.1  # the kernel grants the CPU quota once per period


class ResourceLimits(Struct, frozen=True):
    """Limits for all processes of one run together. None means unlimited."""

    memory_bytes: int | None = None
    cpus: float | None = None
    pids: int | None = None

    @property
    def controllers(self) -> frozenset[str]:
        """The cgroup controllers that enforce these limits."""
        limits = {"memory": self.memory_bytes, "cpu": self.cpus, "pids": self.pids}
        return frozenset(name for name, limit in limits.items() if limit is not None)


class CgroupUsage(Struct, frozen=True):
    """A run's usage. Counters start at 0 with each run; gauges are None without their controller."""

    cpu_s: float = 0.0
    memory_bytes: int | None = None  # anonymous and shared memory, without the reclaimable page cache
    pids: int | None = None
    throttled_s: float = 0.0  # total length of the periods in which the run exhausted its CPU quota
    forks_denied: int = 0
