"""Recognizes a triggered service that an operator has stopped, so that a move does not start it again.

Such a service also lacks `up` while it waits for its trigger. Only the reason distinguishes the two cases.
"""

from headworks.model.state import Instance

ARRIVED_STOPPED = "stopped on its previous node"
_STOP_REASONS = (ARRIVED_STOPPED, "stop requested by", "hold requested by")  # stopping a held one keeps its reason


def is_stopped_by_operator(instance: Instance) -> bool:
    """Whether it was stopped on this node or a previous one, and has not been started since."""
    return not instance.up and instance.reason.startswith(_STOP_REASONS)


def arrived_stopped(instance: Instance) -> bool:
    """Whether it was stopped on its previous node, and has not been started since."""
    return not instance.up and instance.reason == ARRIVED_STOPPED
