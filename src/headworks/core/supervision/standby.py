"""The standby: a temporary extra instance that serves while the instances of a proxied service are replaced.

An instance has one run at a time, so it cannot hand over to its own successor. Before an update or restart, a standby
therefore starts with the applied configuration. The regular instances are replaced only while it is serving, and it is
removed when they serve again. If it fails, they are left alone.

A stateful service (`ServiceProxy.hold_s`) has no standby: it stops first, and the proxy holds its requests.

Only its name (`UnitSpec.standby_name`) marks a standby, and the ordinary rules of `supervise.py` run it.
"""

from headworks.core.draft import instances_of
from headworks.core.releases.upgrade_waves import restarts
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, State, Status

SERVING = frozenset({Status.READY, Status.RELOADING, Status.DEGRADED})


def is_serving(instance: Instance) -> bool:
    """Whether the proxy sends requests to an instance."""
    return instance.status in SERVING and instance.run is not None and instance.run.route is not None


def standby_of(state: State, unit: str) -> Instance | None:
    """The standby of a unit, if it currently has one."""
    spec = state.unit(unit)
    return state.instances.get(spec.standby_name) if spec is not None else None


def awaits_replacement(instance: Instance) -> bool:
    """Whether a regular instance is due for an update or a restart."""
    is_restarting = is_serving(instance) and any(start.replace != "no" for start in instance.starts)
    return instance.up and not instance.held and (bool(instance.keeps) or is_restarting)


def is_outdated(state: State, standby: Instance) -> bool:
    """Whether a standby predates the applied configuration or a pending restart, and so proves nothing about them."""
    run = standby.run or standby.last
    if not standby.up or awaits_replacement(standby):  # the latter was a regular instance before a scale-down
        return True
    if run is None:
        return False
    starts = (start for instance in instances_of(state, standby.unit) for start in instance.starts)
    predates_restart = any(start.replace != "no" and start.at > run.intended_at for start in starts)
    return predates_restart or run.digest != state.index.digests[standby.unit]


def failure_of(standby: Instance) -> str:
    """Why a standby cannot serve; empty while it is serving or on its first attempt."""
    last = standby.last
    if standby.status is Status.SKIPPED:
        return standby.reason
    if is_serving(standby) or last is None or last.exit is None or not last.exit.known or last.stop_kind == "asked":
        return ""
    return str(last.exit)


def _keeps_serving(state: State, spec: UnitSpec, instance: Instance) -> bool:
    """False also for an instance whose turn has just come, and which the next decision stops."""
    is_current = instance.run is not None and instance.run.digest == state.next_digest(instance)
    return is_serving(instance) and (is_current or not restarts(spec))


def is_needed(state: State, spec: UnitSpec, extra: Instance) -> bool:
    """Whether to keep an instance that is not configured: the standby, or one that `instances:` has dropped."""
    if not spec.standby_name or not extra.up or extra.held:
        return False
    regular = [instance for instance in instances_of(state, spec.full_name) if instance.up and not instance.held]
    serving = [_keeps_serving(state, spec, instance) for instance in regular if instance.status is not Status.DONE]
    if extra.name != spec.standby_name or is_outdated(state, extra):
        return is_serving(extra) and bool(serving) and not any(serving)
    return any(map(awaits_replacement, regular)) or (is_serving(extra) and not all(serving))
