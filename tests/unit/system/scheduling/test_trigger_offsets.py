"""A movable task's new trigger begins where its topic ended at the deployment, on whichever node."""

from pathlib import Path

import pytest

from headworks.model.cluster.placement import NodeChoice
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import UnitSpec
from headworks.model.state import Now
from headworks.streams.log.record_batch import Record
from headworks.system.scheduling import trigger_offsets
from headworks.system.scheduling.streams_engine import StreamsEngine
from headworks.system.scheduling.topic_records import TopicWatch
from support.inside import Inside


@pytest.mark.parametrize(("node", "first"), [(NodeChoice(), 2), (None, 5)])
def test_a_late_node_resumes_from_the_offset_of_the_deployment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, node: NodeChoice | None, first: int
) -> None:
    trigger = Data("orders")
    unit = UnitSpec("shop", "pack", "task", ("true",), "/", triggers=(trigger,), node=node)
    units, streams = {unit.full_name: unit}, StreamsEngine(str(tmp_path))
    with Inside(tmp_path) as inside, inside.cluster() as client:
        monkeypatch.setattr(StreamsEngine, "place", lambda _: "")
        monkeypatch.setattr(trigger_offsets, "connect", lambda *_: inside.cluster())
        client.create_topic("orders", 1, {})
        client.producer().append("orders", [Record(None, b"before")] * 2)
        trigger_offsets.commit_first_offsets(streams, {}, units)
        client.producer().append("orders", [Record(None, b"after")] * 3)
        trigger_offsets.commit_first_offsets(streams, units, units)
        watch = TopicWatch(streams.for_unit(unit), unit.full_name, trigger)
        event = watch.poll(None, Now(0.0, 0.0))
        watch.close()
    assert event is not None and event.places["0"] == (first, first)
