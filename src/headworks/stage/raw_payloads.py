"""`raw:` keeps the payloads of a source that cannot be replayed, so that `hw stage recompute` can read them again."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import cast

from headworks.model.stage.positions import Position
from headworks.stage.interface import Ends
from headworks.stage.kafka.topic_target import TopicTarget
from headworks.stage.live_delivery import LiveSourceDelivery
from headworks.stage.live_source import LiveSource
from headworks.stage.route import Route
from headworks.stage.transforms.transform import Transform
from headworks.streams.log.record_batch import Record


class RawPayloadDelivery(LiveSourceDelivery):
    """Appends the received records to the raw topic, in the transaction that writes their results."""

    def __init__(self, name: str, ends: Ends, transform: Transform, route: Route) -> None:
        super().__init__(name, ends, transform, route)
        self._raw_topic = route.spec.raw

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        payloads = cast(LiveSource, self._source).payloads(self._target.written[0].offset, positions[0].offset)
        if payloads:
            cast(TopicTarget, self._target).write_with_state(
                records, positions, (self._raw_topic, self._rated(payloads))
            )
            self._after_commit(partial(self.feed.add, records))
        else:
            super()._write_output(records, positions)
