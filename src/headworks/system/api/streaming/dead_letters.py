"""The backlog of a dead-letter topic, and its redrive."""

import asyncio

import msgspec

from headworks.errors import Refused, Unavailable, from_dict
from headworks.foundation.http_client import REQUEST_KEY_HEADER
from headworks.model.records.redrive import Redriven, RedriveOptions
from headworks.model.stage.specs import is_topic
from headworks.roles import check_topic
from headworks.system.api.access.caller import grant_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of
from headworks.system.api.streaming.programs import run_program
from headworks.system.api.streaming.records import with_client
lazy from headworks.streams.client.dead_letter_backlog import first_pending, pending_dead_letters
lazy from headworks.streams.client.dead_letters import topic_for
lazy from headworks.streams.client.interface import END, KafkaClient

PROGRAM = "headworks.operations.topics.redrive"


class DeadLetterBacklog(msgspec.Struct, frozen=True):
    """Response of GET /v1/dead-letters/{topic}.

    By partition, `first_pending` is the first offset not yet redriven, and `ends` the offset after the last letter.
    """

    pending: int
    first_pending: dict[str, int]
    ends: dict[str, int]
    schema: str = "hw.dead-letters/1"


@endpoint("GET", "/v1/dead-letters/{topic}", role="viewer")
async def dead_letter_backlog(context: ApiContext, http: Http) -> DeadLetterBacklog:
    """Count the dead letters of a topic that were not redriven."""
    return await with_client(context, lambda client: _backlog(client, http.path_params["topic"]))


@endpoint("POST", "/v1/dead-letters/{topic}", role="operator", body=RedriveOptions)
async def redrive(context: ApiContext, http: Http) -> Redriven:
    """Send dead letters back to the reader that failed on them, or discard them.

    It stops if the caller disconnects, unless an `Idempotency-Key` lets the caller ask for the result again.
    """
    name = http.path_params["topic"]
    options = await body_of(http, RedriveOptions)
    if not is_topic(name):
        raise Refused(f"cannot redrive {name[:80]!r}: it is not the name of a topic", code="bad_name")
    if (caller := grant_of(http)) is not None and caller.role != "admin":
        check_topic(name)
    running = asyncio.create_task(run_program(context, PROGRAM, (name, options)))
    if REQUEST_KEY_HEADER not in http.headers:
        disconnect = asyncio.ensure_future(http.receive())
        await asyncio.wait([running, disconnect], return_when=asyncio.FIRST_COMPLETED)
        disconnect.cancel()
        if running.cancel():
            raise Unavailable("cannot finish the redrive: the caller has disconnected", code="not_committed")
    output = await running
    if "error" in output:
        raise from_dict(output["error"])
    return msgspec.convert(output, Redriven)


def _backlog(client: KafkaClient, source: str) -> DeadLetterBacklog:
    name = topic_for(source)
    if (topic := client.topics().get(name)) is None:
        return DeadLetterBacklog(0, {}, {})
    starts = first_pending(client, [(name, partition.number) for partition in topic.partitions])
    ends = client.offsets(list(starts), END)
    pending = pending_dead_letters(client, {source}, {}).get(source, 0)
    return DeadLetterBacklog(pending, _by_number(starts), _by_number(ends))


def _by_number(offsets: dict[tuple[str, int], int]) -> dict[str, int]:
    return {str(number): offset for (_, number), offset in offsets.items()}
