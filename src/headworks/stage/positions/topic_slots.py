"""Slots in a target topic. A key is a consumer group; its claim is the offset metadata of the group `KEY.claim`."""

from headworks.connector_api.claims import Slot
from headworks.errors import Conflict
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import stage_of_group
from headworks.stage.kafka import notes
from headworks.stage.kafka.topic_target import ensure_topic
from headworks.stage.route import Route
from headworks.streams.client.interface import KafkaClient

SUFFIX = ".claim"
CLAIM_PREFIX = f"{notes.HERE} "  # the embedded broker neither expires such an offset nor shows it as lag


class TopicSlots:
    """`SlotStore` for a topic."""

    def __init__(self, route: Route) -> None:
        self._client, self._default_key, self._topic = route.client(route.target), route.target_group, route.target.name

    def open(self, partitions: int) -> None:
        ensure_topic(self._client, self._topic, partitions)

    def open_existing(self) -> bool:
        return self._topic in self._client.topics()

    def list_keys(self) -> list[str]:
        stage, endings = stage_of_group(self._default_key), (SUFFIX, f".{self._topic}")
        groups = [group for group in self._client.list_groups() if stage_of_group(group) == stage]
        return sorted({group.removesuffix(SUFFIX) for group in groups if group.endswith(endings)})

    def key_with(self, tag: str) -> str:
        return self._default_key + tag

    def read(self, key: str) -> Slot:
        return Slot(key, self._claim_text(key), committed_positions(self._client, key, self._topic))

    def _claim_text(self, key: str, *, stable: bool = False) -> str:
        partition = (self._topic, 0)
        committed = self._client.committed(key + SUFFIX, [partition] if stable else None).get(partition)
        return committed.metadata.removeprefix(CLAIM_PREFIX) if committed else ""

    def swap_claim(self, key: str, expected: str, text: str) -> bool:
        """See `SlotStore`. The transactional id fences concurrent claims."""
        partition = (self._topic, 0)
        try:
            transaction = self._client.transactions(f"{key}:claim")
            if self._claim_text(key, stable=True) != expected:
                return False
            transaction.commit(key + SUFFIX, {partition: 0}, metadata={partition: CLAIM_PREFIX + text})
        except Conflict:
            return False
        return self._claim_text(key, stable=True) == text  # Kafka applies a commit after acknowledging it

    def close(self) -> None:
        self._client.close()


def committed_positions(client: KafkaClient, group: str, topic: str) -> dict[int, Position]:
    """The positions that a stage's group has committed in a topic."""
    positions = {}
    for (name, number), committed in client.committed(group).items():
        note = notes.parse(committed)
        if name == topic and note.kind in notes.READING:
            positions[number] = Position(note.offset, note.note)
    return positions
