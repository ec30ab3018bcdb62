"""Endpoints for listing consumer groups and resetting their offsets.

A reset has two steps, as in `hw topic reset`: the client previews the offsets for a time or an end of the topic, then
submits exactly those. The user therefore sees the offsets at which the group will resume.
"""

from collections.abc import Iterable

import msgspec

from headworks.errors import Conflict, Refused
from headworks.foundation.sizes import first_few
from headworks.model.events import HistoryEvent
from headworks.model.search import Search
from headworks.names import short
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, caller_of, number
from headworks.system.api.streaming.group_readers import stage_runs, unit_of_group
from headworks.system.api.streaming.records import TIME_MAX, partitions_of, with_client
from headworks.system.api.supervision.requests import sanitize_text
lazy from headworks.streams.client import group_offsets
lazy from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition

LISTED_MAX = 20  # partitions listed in an event's text
OFFSETS_MAX = 1000  # partitions in its data
GROUPS_MAX = 500  # per page


class PartitionOffsets(msgspec.Struct, frozen=True):
    """`from` is the committed offset, or null if there is none. `to` is the proposed or new offset."""

    partition: int
    to: int
    from_: int | None = msgspec.field(name="from", default=None)


class GroupMove(msgspec.Struct, frozen=True):
    """Response of GET and POST /v1/groups/{group}/offsets.

    `done`: the offsets were reset. `members`: the client IDs and hosts of the active consumers, which prevent a reset.
    """

    group: str
    topic: str
    done: bool
    partitions: list[PartitionOffsets]
    members: str = ""
    schema: str = "hw.reset/1"


class NewOffsets(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/groups/{group}/offsets. `offsets` is keyed by partition.

    `by` is the user on whose behalf a program such as the console sends the request.
    """

    topic: str
    offsets: dict[int, int]
    by: str = ""


class GroupRow(msgspec.Struct, frozen=True):
    """A consumer group. `lag` is the total over its `topics`."""

    group: str
    lag: int
    members: int
    topics: list[str]


class GroupPage(msgspec.Struct, frozen=True):
    """Response of GET /v1/groups. `count` is the total number of matching groups."""

    groups: list[GroupRow]
    count: int
    schema: str = "hw.group.page/1"


@endpoint("GET", "/v1/groups", role="viewer", query=("filter", "sort"), numbers=("offset", "limit"))
async def listed(context: ApiContext, http: Http) -> GroupPage:
    """List consumer groups and their lag, with pagination.

    `filter` has search terms for the name. `sort=lag` lists the largest lag first, which requires the offsets of all
    matching groups instead of one page.
    """
    filter_text, by_lag = http.query_params.get("filter", ""), http.query_params.get("sort") == "lag"
    first = int(number(http, "offset", 0, 2**31))
    part = slice(first, first + int(number(http, "limit", 50, GROUPS_MAX)))
    if context.broker.state == "off" and not context.topics.specs:
        return GroupPage([], 0)
    return await with_client(context, lambda client: page_of_groups(client, filter_text, part, by_lag=by_lag))


def page_of_groups(client: KafkaClient, filter_text: str, part: slice, *, by_lag: bool) -> GroupPage:
    """Return the slice `part` of the groups whose names match `filter_text`."""
    names = list(filter(Search(filter_text).finds, group_offsets.readers(client)))
    behind: dict[str, dict[str, int]] = {name: {} for name in (names if by_lag else names[part])}
    for lag in group_offsets.lags(client, behind):
        behind[lag.group][lag.topic] = behind[lag.group].get(lag.topic, 0) + lag.records
    shown = sorted(names, key=lambda name: -sum(behind[name].values()))[part] if by_lag else names[part]
    members = client.count_all_members(shown)
    rows = [GroupRow(name, sum(behind[name].values()), members.get(name, 0), sorted(behind[name])) for name in shown]
    return GroupPage(rows, len(names))


@endpoint("GET", "/v1/groups/{group:path}/offsets", role="viewer", query=("topic", "from"), numbers=("since", "offset"))
async def preview(context: ApiContext, http: Http) -> GroupMove:
    """Preview an offset reset in `topic`: to `from=start`, `from=end`, the time `since`, or an `offset`.

    Nothing is changed.
    """
    group, query = http.path_params["group"], http.query_params
    topic, start = query.get("topic", ""), query.get("from", "start")
    if start not in ("start", "end"):
        raise Refused(f"cannot use from={start[:100]!r}: expected `start` or `end`")
    since = number(http, "since", 0, TIME_MAX) if "since" in query else None
    offset = int(number(http, "offset", 0, 2**62)) if "offset" in query else None

    def move_offsets(client: KafkaClient) -> GroupMove:
        group_offsets.check_movable(group)
        partitions_of(client, topic)
        time_ms = int(since * 1000) if since is not None else START if start == "start" else END
        offsets = group_offsets.offsets_at(client, topic, time_ms, offset)
        response = _response(group, topic, client.offsets_and_lost(group)[0], offsets, done=False)
        return msgspec.structs.replace(response, members=group_offsets.members_text(client.list_members(group)))

    return await with_client(context, move_offsets)


@endpoint("POST", "/v1/groups/{group:path}/offsets", role="operator", body=NewOffsets)
async def move(context: ApiContext, http: Http) -> GroupMove:
    """Reset the offsets of a consumer group, which must have no active members."""
    group, body = http.path_params["group"], await body_of(http, NewOffsets)
    by, state = sanitize_text(body.by) or await caller_of(http), context.controller.state
    spec = unit_of_group(state, group)
    hint = f"stop it first with `hw stop {short(spec.full_name)}`" if spec else "stop its consumers first"
    if stage_runs(state, spec):  # it would continue from its own position and commit that
        raise Conflict(f"cannot reset the offsets of {group}: its stage is running", hint=hint, code="members")

    def work(client: KafkaClient) -> GroupMove:
        group_offsets.check_movable(group)
        offsets = _validated_offsets(client, body)
        group_offsets.check_no_members(client, group, hint)
        before = client.offsets_and_lost(group)[0]
        client.commit_offsets(group, offsets)
        committed = client.offsets_and_lost(group)[0]  # report what the broker stored
        return _response(
            group, body.topic, before, {partition: committed.get(partition, -1) for partition in offsets}, done=True
        )

    response = await with_client(context, work)
    await context.controller.record(_event(response, spec.full_name if spec else None, by, context.clock.now().wall))
    return response


def _event(done: GroupMove, unit: str | None, by: str, at: float) -> HistoryEvent:
    """Record who reset a group and its previous offsets, so that the reset can be undone."""
    moved = [
        f"{row.partition} from {'the start' if row.from_ is None else row.from_} to {row.to}" for row in done.partitions
    ]
    summary = first_few(moved, LISTED_MAX)
    text = f"{by} reset the offsets of consumer group {done.group} in {done.topic}: partition {summary}"
    offsets = {str(row.partition): [row.from_, row.to] for row in done.partitions[:OFFSETS_MAX]}
    data = {"group": done.group, "topic": done.topic, "by": by, "offsets": offsets}
    return HistoryEvent("GroupMoved", unit or "platform", at, text, data)


def _validated_offsets(client: KafkaClient, body: NewOffsets) -> dict[TopicPartition, int]:
    """Return the requested offsets. Raises Refused for an unknown partition or an offset out of range."""
    existing = set(partitions_of(client, body.topic))
    requested = {(body.topic, number): offset for number, offset in body.offsets.items()}
    if not requested or not requested.keys() <= existing:
        raise Refused(f"cannot reset the offsets: {body.topic} only has partitions 0 to {len(existing) - 1}")
    starts, ends = client.offsets(list(requested), START), client.offsets(list(requested), END)
    for partition, offset in requested.items():
        if not starts[partition] <= offset <= ends[partition]:
            valid_range = f"{starts[partition]} to {ends[partition]}"
            raise Refused(
                f"cannot seek to offset {offset} of {partition[0]}-{partition[1]}: the valid range is {valid_range}",
                code="no_offset",
            )
    return requested


def _response(
    group: str, topic: str, before: dict[TopicPartition, int], after: dict[TopicPartition, int], *, done: bool
) -> GroupMove:
    rows: Iterable[PartitionOffsets] = (
        PartitionOffsets(partition[1], offset, before.get(partition)) for partition, offset in sorted(after.items())
    )
    return GroupMove(group, topic, done, list(rows))
