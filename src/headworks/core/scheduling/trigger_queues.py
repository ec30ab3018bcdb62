"""The queue of a data trigger that is renamed or moved to another task. Pure.

A queue is stored under the name of its task. `formerly` gives it to another one, and `start` declares that a new
trigger needs none.

Read next: `system/requests/renamed_stages.py` refuses a change that decides neither. If the queue is not on this node,
`system/scheduling/topic_records.py` resumes from its offsets in the broker.
"""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from headworks.model.scheduling.trigger_input import InputItem, WatchedInput
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import UnitSpec
from headworks.model.state import State

Units = Mapping[str, UnitSpec]


class Queue(NamedTuple):
    """The trigger with this index among those of a unit."""

    unit: str
    number: int
    trigger: Data

    def continues(self, other: Queue) -> bool:
        """The relation is symmetric, so that a rollback returns the queue."""
        names, other_names = ({queue.unit, queue.trigger.formerly or queue.unit} for queue in (self, other))
        return self.trigger.topic == other.trigger.topic and not names.isdisjoint(other_names)


def added_queues(old: Units, new: Units) -> list[Queue]:
    """The triggers for topics that their units did not read before. Swap the arguments for the removed ones."""
    known = {(queue.unit, queue.trigger.topic) for queue in _queues(old)}
    return [queue for queue in _queues(new) if (queue.unit, queue.trigger.topic) not in known]


def _queues(units: Units) -> Iterator[Queue]:
    for name, unit in units.items():
        for number, trigger in enumerate(unit.triggers):
            if isinstance(trigger, Data) and trigger.absent_s is None:
                yield Queue(name, number, trigger)


def abandoned_queues(old: Units, new: Units) -> Iterator[tuple[Queue, Queue]]:
    """Pair each queue that the change drops with a new trigger that would skip its records."""
    added, removed = added_queues(old, new), added_queues(new, old)
    undecided = [queue for queue in added if not (queue.trigger.start or any(map(queue.continues, removed)))]
    for former in removed:
        if not (former.trigger.start or any(map(former.continues, added))):
            yield from ((former, queue) for queue in undecided if queue.trigger.topic == former.trigger.topic)


def inherited_inputs(state: State, old: Units, new: Units) -> dict[str, dict[str, WatchedInput]]:
    """The state that new triggers take over, by unit and trigger index."""
    inherited: dict[str, dict[str, WatchedInput]] = {}
    removed = added_queues(new, old)
    for queue in added_queues(old, new) if removed else ():
        candidates = sorted(filter(queue.continues, removed), key=lambda former: _differs(former, queue))
        if not candidates or (trigger_state := state.trigger_states.get(candidates[0].unit)) is None:
            continue
        former = candidates[0]
        removed.remove(former)
        if (watched := trigger_state.watched.get(str(former.number))) is None:
            continue
        if former.unit not in new and not any(other.unit == former.unit for other in candidates[1:]):
            unfinished = {*_unfinished(state, former), *watched.pending}
            watched = replace(watched, pending=tuple(sorted(unfinished, key=lambda item: (item.number, item.place))))
        inherited.setdefault(queue.unit, {})[str(queue.number)] = watched
    return inherited


def _differs(former: Queue, queue: Queue) -> bool:
    """A task may have several triggers for one topic."""
    return (former.trigger.key, former.trigger.where) != (queue.trigger.key, queue.trigger.where)


def _unfinished(state: State, queue: Queue) -> Iterator[InputItem]:
    """The records of the runs that end with their unit: active, queued, or waiting for a retry."""
    for instance in state.instances.values():
        if instance.unit == queue.unit:
            retried = instance.last if instance.again_at is not None else None
            for run in (instance.run, retried, *instance.starts):
                if run and run.trigger_input and run.trigger_input.source == queue.trigger.topic:
                    yield from run.trigger_input.items
