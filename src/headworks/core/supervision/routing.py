"""The life of a run behind the proxy:

    port assigned → spawned → readiness check → smoke tests → routed (ready) → stop decided → drained → signalled

A run stays `starting` until nginx routes to it, so deployments, requests and dependents wait for the proxy without
knowing about it. `system/proxy/` reports the events; `standby.py` covers the gap between two runs of an instance.
"""

from msgspec.structs import replace

from headworks.core.draft import Draft, change_status, put_instance, record_event
from headworks.model.state import Instance, Now
from headworks.model.supervision.proxy import PortAssigned, RunDrained
from headworks.names import instance_of


def update_route(draft: Draft, run_id: str, **changes: int) -> None:
    """Change the route of a run, unless the run has ended."""
    instance = draft.instances.get(instance_of(run_id))
    if instance is not None and (run := instance.run) is not None and run.id == run_id and run.route is not None:
        if run.route.port:  # the run may have been spawned with it
            changes.pop("port", None)
        put_instance(draft, instance, run=replace(run, route=replace(run.route, **changes)))


def port_assigned(draft: Draft, event: PortAssigned, now: Now) -> None:
    """Allow the run to be spawned."""
    update_route(draft, event.run, port=event.port)


def check_passed(draft: Draft, instance: Instance) -> None:
    """Move a run on to its smoke tests, or straight to the proxy if it has none."""
    run, spec = instance.run, draft.spec_of(instance)
    assert run is not None
    if spec is not None and spec.upgrade is not None and spec.upgrade.smoke:
        put_instance(draft, instance, reason="waiting for its smoke tests and the proxy")
    else:
        put_instance(draft, instance, reason="waiting for the proxy", run=replace(run, smoke_ok=True))
    update_route(draft, run.id, checked=True)


def reject(draft: Draft, instance: Instance, cause: str, now: Now) -> None:
    """Fail a run that cannot receive traffic. Like a readiness timeout, this ends a deployment at once."""
    assert instance.run is not None
    run = replace(instance.run, stop_at=now.steady, stop_cause=cause, stop_kind="timeout")
    change_status(draft, instance, "stop", cause, now, run=run)


def drained(draft: Draft, event: RunDrained, now: Now) -> None:
    """Allow the run to be signalled."""
    update_route(draft, event.run, drained=True)
    if event.timed_out:
        text = f"stopping {event.run} before it has drained: `proxy.drain` expired"
        record_event(draft, "RunStopping", instance_of(event.run), now, text, run=event.run, why="asked")
