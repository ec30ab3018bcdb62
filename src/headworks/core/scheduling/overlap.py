"""Overlap policies: what happens to a triggered start while its unit is busy.

The six policies are Temporal's. With `concurrency`, a unit has that many instances and each firing takes an idle one;
otherwise a firing starts every instance. The policies apply only to triggers, not to requests.

A retry may wait for minutes while nothing runs. A triggered start therefore replaces a pending retry, unless
`buffer_all` guarantees every run or the retry has work that no other start would do (`_is_replaceable_retry`). A
requested run never waits for a retry: it replaces it by the same rule, or goes first (`for_request`).

Called by core/scheduling/fire_triggers.py, core/scheduling/data_triggers.py, core/supervision/operator_requests.py,
core/supervision/supervise.py and core/fold.py.
"""

from collections.abc import Iterator
from typing import Literal

import msgspec

from headworks.core.supervision import restart
from headworks.model.actions import RequestStart
from headworks.model.scheduling.triggers import Overlap
from headworks.model.specs import UnitSpec
from headworks.model.state import PLATFORM_START, Instance, Now, Run, Start

WAITING_STARTS_MAX = 1000  # queue limit of `buffer_all`


def is_busy(instance: Instance) -> bool:
    """Whether an instance has a run or a pending start."""
    return instance.run is not None or bool(instance.starts)


def is_replaced(instance: Instance, rule: Overlap) -> bool:
    """Whether the instance is idle and a triggered start would replace its pending retries."""
    idle = instance.run is None and bool(instance.starts)
    return idle and rule != "buffer_all" and all(_is_replaceable_retry(start) for start in instance.starts)


def _is_replaceable_retry(start: Start) -> bool:
    """Whether this is a retry that another start can replace."""
    return is_retry(start) and not _has_own_work(start)


def _has_own_work(work: Start | Run) -> bool:
    """Whether it has records or files, or a user-supplied scheduled time or arguments."""
    return (
        work.trigger_input is not None
        or bool(work.arguments)
        or (work.request is not None and work.nominal_at is not None)
    )


def for_request(spec: UnitSpec, instance: Instance) -> tuple[bool, tuple[Start, ...]]:
    """Return whether a requested run precedes all pending starts, and the retries that it replaces."""
    if instance.run is not None or not all(map(is_retry, instance.starts)):
        return False, ()
    return True, () if _promises_all(spec) else tuple(filter(_is_replaceable_retry, instance.starts))


def to_restart(spec: UnitSpec | None, instances: list[Instance]) -> list[Instance]:
    """The instances to restart. For a task with `concurrency`, these are the busy ones, or one if none is busy."""
    if spec is None or spec.concurrency is None:
        return instances
    return list(filter(is_busy, instances)) or instances[:1]


def with_restart(instance: Instance, restarted: Start, now: Now) -> tuple[Start, ...]:
    """The pending starts of a task after a requested restart.

    The first immediately repeats the work of the current run, or of the next start, such as a retry with records. The
    others keep their order.
    """
    work, others, cause = restarted, instance.starts, restarted.cause
    if others and (instance.run is None or others[0].replace != "no"):
        work, others = others[0], others[1:]
        cause += f", in place of {work.cause}" if is_retry(work) else ""
    elif instance.run is not None:
        work = restart.repeated_start(instance.run, cause, now)
    first = msgspec.structs.replace(
        work, cause=cause, at=restarted.at, request=restarted.request, replace=restarted.replace,
        attempt=1, not_before_at=None, deadline_at=None,
    )  # fmt: skip
    return (first, *others)


def is_retried(spec: UnitSpec, run: Run, starts: tuple[Start, ...]) -> bool:
    """Whether a run is retried: its policy must allow that, and no pending start may replace the retry."""
    replaced = not _has_own_work(run) and not _promises_all(spec) and not all(map(is_retry, starts))
    return not replaced and restart.is_retried(spec, run)


def queued(starts: tuple[Start, ...], start: Start) -> tuple[Start, ...]:
    """Add a start to the queue. A retry goes after requested starts and before triggered ones."""
    first = (
        sum(pending.request is not None and not _has_own_work(pending) for pending in starts)
        if is_retry(start)
        else None
    )
    if first is None:
        return (*starts, start)
    ordered = sorted(starts, key=lambda pending: pending.request is None or _has_own_work(pending))
    return (*ordered[:first], start, *ordered[first:])


def _promises_all(spec: UnitSpec) -> bool:
    return any(getattr(trigger, "overlap", "") == "buffer_all" for trigger in spec.triggers)


def _replaces(start: Start, instance: Instance, rule: Overlap) -> bool:
    """Whether this start replaces the pending retries. A platform start overrides `buffer_all`: others may need it."""
    with_platform = start.cause == PLATFORM_START
    return start.trigger_input is None and is_replaced(instance, "skip" if with_platform else rule)


def is_retry(start: Start) -> bool:
    """Whether this start is a delayed retry of a failed run."""
    return start.not_before_at is not None


def overlap(spec: UnitSpec, instances: list[Instance], rule: Overlap, start: Start) -> Iterator[RequestStart]:
    """Yield the start requests for one firing; none if it is skipped."""
    if spec.concurrency is None:
        for instance in instances:
            yield from _request_for_instance(instance, rule, start)
        return
    usable = [instance for instance in instances if not instance.held]
    free = next((instance for instance in usable if not is_busy(instance)), None)
    if free is None:
        free = next((instance for instance in usable if _replaces(start, instance, rule)), None)
    if free is not None:
        yield from _request_for_instance(free, rule, start)
    elif usable and rule != "allow_all":
        yield from _request_for_instance(min(usable, key=lambda instance: len(instance.starts)), rule, start)


def _request_for_instance(instance: Instance, rule: Overlap, start: Start) -> Iterator[RequestStart]:
    if instance.held:
        return
    pending_count = sum(not is_retry(pending) for pending in instance.starts)  # a retry belongs to the previous run
    if _replaces(start, instance, rule):
        yield RequestStart(instance.name, start, for_retry=True)
    elif (
        not is_busy(instance)
        or (rule == "buffer_one" and not pending_count)
        or (rule == "buffer_all" and pending_count < WAITING_STARTS_MAX)
    ):
        yield RequestStart(instance.name, start)
    elif rule in {"cancel_other", "terminate_other"}:
        method: Literal["stop", "kill"] = "stop" if rule == "cancel_other" else "kill"
        yield RequestStart(instance.name, msgspec.structs.replace(start, replace=method))


def with_requested_starts(instances: list[Instance], requests: list[RequestStart]) -> list[Instance]:
    """The instances with the requests applied, so that the next time in the same check sees them as busy."""
    by_instance = {request.instance: request for request in requests}
    return [
        msgspec.structs.replace(instance, starts=(*(() if request.for_retry else instance.starts), request.start))
        if (request := by_instance.get(instance.name)) is not None
        else instance
        for instance in instances
    ]


Fate = Literal["started", "queued", "skipped"]


def outcome_of(instances: list[Instance], requests: list[RequestStart], when: str) -> tuple[Fate, str]:
    """The outcome and reason to record for a firing."""
    if not requests:
        return "skipped", _busy_reason(instances)
    if replaced := [request.instance for request in requests if request.for_retry]:
        run_ids = [
            instance.last.id for instance in instances if instance.name in replaced and instance.last is not None
        ]
        return "started", f"{when}, in place of the retry of {', '.join(run_ids[:3])}"
    busy = [
        instance
        for instance in instances
        if any(instance.name == request.instance for request in requests) and is_busy(instance)
    ]
    if len(busy) < len(requests) or any(request.start.replace != "no" for request in requests):
        return "started", when
    return "queued", f"{when}; {_busy_reason(busy)}"


def _busy_reason(instances: list[Instance]) -> str:
    for instance in instances:
        if instance.held:
            return f"{instance.name} is held"
    running = [instance.run.id for instance in instances if instance.run is not None]
    if running:
        return f"{', '.join(running[:3])} {'is' if len(running) == 1 else 'are'} still running (overlap)"
    retried = [
        instance.last.id for instance in instances if instance.last is not None and any(map(is_retry, instance.starts))
    ]
    if retried:
        return f"the retry of {', '.join(retried[:3])} is still pending (overlap)"
    return "an earlier start is still pending (overlap)"
