"""Evaluates the machine's readings as the health groups `compute`, `storage` and `network`. Pure.

Called by `headworks/system/health/monitor.py`.
"""

from headworks.core.health.compute import compute
from headworks.core.health.network import network
from headworks.core.health.readings_over_time import ReadingHistory
from headworks.core.health.storage import storage
from headworks.model.health.tree import HealthPart


def machine_parts(history: ReadingHistory) -> list[HealthPart]:
    """Evaluate all groups."""
    return [compute(history), storage(history), network(history)]
