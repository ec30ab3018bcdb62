"""One stage with its source, targets and progress, and the backlog of a dead-letter topic, for the console."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from headworks import names
from headworks.connectors.table import shown_address
from headworks.errors import NotFound
from headworks.model.merged_response import NodeResponse
from headworks.model.stages import TargetState
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.streaming.records import with_client

if TYPE_CHECKING:
    from headworks.streams.client.interface import KafkaClient


class StageDetail(NodeResponse, frozen=True):
    """Response of GET /v1/stages/{name}. Addresses have no credentials, and `progress` is empty unless it runs."""

    source: str
    targets: list[str]
    lookups: dict[str, str]
    progress: list[TargetState]
    schema: str = "hw.stage/1"


class DeadLetterBacklog(msgspec.Struct, frozen=True):
    """Response of GET /v1/dead-letters/{topic}. `first_pending`: by partition, the first offset not yet redriven."""

    pending: int
    first_pending: dict[str, int]
    schema: str = "hw.dead-letters/1"


@endpoint("GET", "/v1/stages/{name:path}", anywhere=True)
async def stage_detail(context: ApiContext, http: Http) -> StageDetail:
    """Get the source, targets and record counts of a stage."""
    state = context.controller.state
    instance = names.resolve(http.path_params["name"], state.instances)[0]
    unit = state.unit(instance)
    if unit is None or unit.stage is None:
        raise NotFound(f"cannot find a stage named {names.short(instance)}", hint="list units with `hw ps`")
    reports = context.unit_data.stage_targets().get(instance, ())
    return StageDetail(
        source=shown_address(unit.stage.source),
        targets=[shown_address(target) for target in unit.stage.targets],
        lookups={table: shown_address(address) for table, address in unit.stage.lookups.items()},
        progress=[msgspec.structs.replace(report, alarms=None) for report in reports],
    )


@endpoint("GET", "/v1/dead-letters/{topic}")
async def dead_letter_backlog(context: ApiContext, http: Http) -> DeadLetterBacklog:
    """Count the dead letters of a topic that were not redriven."""
    return await with_client(context, lambda client: _backlog(client, http.path_params["topic"]))


def _backlog(client: KafkaClient, source: str) -> DeadLetterBacklog:
    from headworks.streams.client.dead_letter_backlog import first_pending, pending_dead_letters
    from headworks.streams.client.dead_letters import topic_for

    name = topic_for(source)
    if (topic := client.topics().get(name)) is None:
        return DeadLetterBacklog(0, {})
    starts = first_pending(client, [(name, partition.number) for partition in topic.partitions])
    pending = pending_dead_letters(client, {source}, {}).get(source, 0)
    return DeadLetterBacklog(pending, {str(number): offset for (_, number), offset in starts.items()})
