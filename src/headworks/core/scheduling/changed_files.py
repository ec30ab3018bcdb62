"""Reloads or restarts a service when its files change (`watch:`).

`system/scheduling/changed_files.py` reports a digest of a unit's files once they have settled. The last digest is
stored, so changes made while the system process is down are detected, and a repeated report has no effect. A change
creates an ordinary request, like `hw reload`, with the same rolling order, result and history.

A run that began after the change has already read the new files. A program that writes its own files would restart
forever, so `restart: {intensity: …}` also limits these restarts.

Called by core/fold.py.
"""

import hashlib

import msgspec

from headworks.core.draft import Draft, instances_of, is_running, put_trigger_state, record_event
from headworks.core.supervision import operator_requests
from headworks.model.events import FilesChanged, Requested
from headworks.model.specs import Watch
from headworks.model.state import Instance, Now, Request, State

BY = "watch"  # the requester
NAMED_MAX = 3  # files named in a request


def files_changed(draft: Draft, event: FilesChanged, now: Now) -> None:
    """Request a reload of the instances that started before the change."""
    spec, trigger_state = draft.unit(event.unit), draft.trigger_states.get(event.unit)
    if spec is None or trigger_state is None or spec.watch != event.watch:
        return
    watched, before = _patterns_digest(event.watch), trigger_state.watched_files
    if before == f"{watched}:{event.digest}":
        return
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, watched_files=f"{watched}:{event.digest}"))
    if not before.startswith(f"{watched}:"):  # the first report for these files
        return
    changed_at = now.steady - (now.wall - event.at)
    running = [instance for instance in instances_of(draft, event.unit) if instance.up and not instance.held]
    # Include instances that are already restarting, so that the others wait for them.
    targets = tuple(instance.name for instance in running if not _runs_since(instance, changed_at))
    if not any(is_running(instance) for instance in running if instance.name in targets):
        return
    if _recent_requests(draft, event.unit, now.wall - spec.restart.interval_s) >= spec.restart.burst:
        text = (
            f"ignoring repeated changes to the watched files of {event.unit}; check whether the unit writes them itself"
        )
        record_event(draft, "FilesIgnored", event.unit, now, text)
        return
    listed, more = event.names[:NAMED_MAX], len(event.names) - NAMED_MAX
    files = ", ".join(listed) + (f" and {more} more" if more > 0 else "")
    id = hashlib.blake2b(f"{event.unit} {event.digest} {event.at}".encode(), digest_size=5).hexdigest()
    request = Request(f"w-{id}", event.watch.action, targets, f"{BY}: {files or 'its files'} changed", now.wall)
    operator_requests.requested(draft, Requested(request), now)


def is_known(state: State, unit: str, watch: Watch) -> bool:
    """Whether these files were reported before."""
    trigger_state = state.trigger_states.get(unit)
    return trigger_state is not None and trigger_state.watched_files.startswith(f"{_patterns_digest(watch)}:")


def _patterns_digest(watch: Watch) -> str:
    """A hash of the patterns. Digests for different patterns are not comparable."""
    return hashlib.blake2b(msgspec.json.encode(watch.files), digest_size=8).hexdigest()


def _runs_since(instance: Instance, at: float) -> bool:
    return instance.run is not None and instance.run.stop_at is None and instance.run.intended_at >= at


def _recent_requests(draft: Draft, unit: str, since: float) -> int:
    requests = (
        request for request in draft.requests.values() if request.by.startswith(f"{BY}: ") and request.at > since
    )
    return sum(
        any(name in draft.instances and draft.instances[name].unit == unit for name in request.targets[:1])
        for request in requests
    )
