"""Splits a unit's `limits:` into rlimits and cgroup limits."""

from headworks.config.building.declared import Declared
from headworks.config.reading.yaml_nodes import ScalarNode
from headworks.config.schema.limits import CGROUP_KEYS, UnitLimits
from headworks.config.schema.validate import find_node
from headworks.model.supervision.resource_limits import ResourceLimits


def build_rlimits(declared: Declared) -> dict[str, tuple[int, int]]:
    """Return the soft and hard value of each configured rlimit."""
    limits = declared.settings.limits
    node, written = find_node(declared.node, ("limits", "cpu"))[0], find_node(declared.node, ("limits",))[0]
    if limits.cpu is None and limits.cpus and "cpus" not in getattr(written, "entries", ()):
        hint = f"write `cpus: {limits.cpus:g}` to keep this meaning, or `cpu: {limits.cpus:g}s` to limit CPU time"
        declared.warn(("limits", "cpu"), f"`cpu` is a quota of {limits.cpus:g} CPUs here", hint)
    elif limits.cpu is not None:
        if isinstance(node, ScalarNode) and node.text.isdigit():
            message = f"`cpu: {node.text}` kills the process after {node.text} s of CPU time"
            hint = f"write `cpus: {node.text}` to limit the number of CPUs, or `cpu: {node.text}s` to keep this meaning"
            declared.warn(("limits", "cpu"), message, hint)
        elif isinstance(node, ScalarNode) and (minutes := node.text.removesuffix("m")).isdigit():
            message = f"`cpu: {node.text}` means {minutes} minutes of CPU time, not millicores"
            hint = f"write `cpus: {int(minutes) / 1000:g}`, or `cpu: {int(minutes) * 60}s` to keep this meaning"
            declared.warn(("limits", "cpu"), message, hint)
    names = sorted(limits.model_fields_set.difference(CGROUP_KEYS))
    return {UnitLimits.model_fields[name].alias or name: getattr(limits, name) for name in names}


def build_resource_limits(declared: Declared) -> ResourceLimits | None:
    """Return the cgroup limits, or None if there are none."""
    limits = declared.settings.limits
    if limits.model_fields_set.isdisjoint(CGROUP_KEYS):
        return None
    return ResourceLimits(limits.memory, limits.cpus, limits.pids)
