"""The backlog of a dead-letter topic, for the console."""

import msgspec

from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.streaming.records import with_client
lazy from headworks.streams.client.dead_letter_backlog import first_pending, pending_dead_letters
lazy from headworks.streams.client.dead_letters import topic_for
lazy from headworks.streams.client.interface import KafkaClient


class DeadLetterBacklog(msgspec.Struct, frozen=True):
    """Response of GET /v1/dead-letters/{topic}. `first_pending`: by partition, the first offset not yet redriven."""

    pending: int
    first_pending: dict[str, int]
    schema: str = "hw.dead-letters/1"


@endpoint("GET", "/v1/dead-letters/{topic}", role="viewer")
async def dead_letter_backlog(context: ApiContext, http: Http) -> DeadLetterBacklog:
    """Count the dead letters of a topic that were not redriven."""
    return await with_client(context, lambda client: _backlog(client, http.path_params["topic"]))


def _backlog(client: KafkaClient, source: str) -> DeadLetterBacklog:
    name = topic_for(source)
    if (topic := client.topics().get(name)) is None:
        return DeadLetterBacklog(0, {})
    starts = first_pending(client, [(name, partition.number) for partition in topic.partitions])
    pending = pending_dead_letters(client, {source}, {}).get(source, 0)
    return DeadLetterBacklog(pending, {str(number): offset for (_, number), offset in starts.items()})
