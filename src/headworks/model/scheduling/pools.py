"""The instances that hold or wait for the slots of a pool.

This is derived from the instances and never stored, so a crash cannot make the two disagree. `core/scheduling/pools.py`
maintains and uses it.
"""

import msgspec

Place = tuple[float, str]  # when an instance began to wait (steady), and its name


class PoolUse(msgspec.Struct):
    """The occupancy of one pool. States share it, so a turn must copy it before changing it."""

    slots: int
    running: set[str] = set()  # instances; may exceed `slots` after the pool has shrunk
    waiting: list[Place] = []  # in order; only instances that wait for nothing else

    @property
    def free(self) -> int:
        """How many more runs may start."""
        return max(0, self.slots - len(self.running))

    def copy(self) -> PoolUse:
        """Return an independent copy."""
        return PoolUse(self.slots, set(self.running), list(self.waiting))
