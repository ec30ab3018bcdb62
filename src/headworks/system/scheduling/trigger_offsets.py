"""The offsets of data triggers in the broker, for a node that has no position of its own.

A movable task may change nodes before its first position is in the cluster store, so a deployment commits that
position to the trigger's group. `input_watcher.py` then keeps the group up to date.
"""

from collections.abc import Mapping

from headworks.core.scheduling.trigger_queues import added_queues
from headworks.errors import Error
from headworks.host.process_log import log
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC, TRIGGER_GROUP
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import UnitSpec
from headworks.system.scheduling.streams_engine import StreamsEngine
lazy from headworks.streams.client.connect import connect
lazy from headworks.streams.client.interface import END, START

TIMEOUT_S = 5.0


def commit_first_offsets(streams: StreamsEngine, old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]) -> None:
    """Store where the new triggers of movable tasks start. Blocks. Without the broker, their nodes decide."""
    for unit, _, trigger in added_queues(old, new):
        engine = streams.for_unit(new[unit])
        if not engine.moves or trigger.formerly or trigger.topic == EVENTS_TOPIC:
            continue
        try:
            with connect(engine.place(), TIMEOUT_S) as client:
                if (topic := client.topics().get(trigger.topic)) is not None:
                    partitions = [(trigger.topic, number) for number in range(len(topic.partitions))]
                    offsets = client.offsets(partitions, START if trigger.start == "oldest" else END)
                    client.commit_offsets(f"{TRIGGER_GROUP}{unit}", offsets)
        except (Error, OSError) as error:
            log(f"cannot store the first offsets of {unit}: {error}")


def committed_offsets(streams: StreamsEngine, unit: str, trigger: Data) -> dict[str, int]:
    """Where a movable or renamed trigger resumes, by partition. Blocks, and raises Error."""
    if not (streams.moves or trigger.formerly) or trigger.absent_s is not None or trigger.topic == EVENTS_TOPIC:
        return {}
    groups = [f"{TRIGGER_GROUP}{name}" for name in (trigger.formerly, unit) if name]
    with connect(streams.place(), TIMEOUT_S) as client:
        committed = client.offsets_of_groups(groups)
    resumed: dict[str, int] = {}
    for offsets in committed.values():
        for (topic, number), offset in offsets.items():
            if topic == trigger.topic:
                resumed[str(number)] = max(offset, resumed.get(str(number), 0))
    return resumed
