"""The scheme of the platform's own topics, which is that of every address without a scheme.

`connectors/kafka/` declares its source and target.
"""

from collections.abc import Collection

from headworks.connector_api.declaration import Scheme, split_path
from headworks.model.stage.specs import Address, is_topic

SHARED_SCHEME = "kafka"  # the connector that reads and writes `shared:` topics
TOPIC_SLOTS = "headworks.stage.positions.topic_slots:TopicSlots"


def _parse_topic(text: str, declared: Collection[str]) -> Address:
    name, options = split_path(text, declared, "a topic")
    if not is_topic(name):
        raise ValueError(f"`{name}` is not a valid topic name")
    return Address("topic", "", name, options)


TOPIC = Scheme("topic", "a topic", _parse_topic, slots=TOPIC_SLOTS, form="NAME")
