"""Endpoints for single episodes, their notes, and the marks in trends. `history.py` lists them."""

import asyncio
import heapq

import msgspec

from headworks.core.alarms.episode_exchange import EpisodeExchange
from headworks.core.alarms.episode_history import AlertEpisode, episode_shape
from headworks.errors import NotFound, Refused
from headworks.model.alarms.episodes import Episode, EpisodeNote
from headworks.model.cluster.merged_response import Unreachable
from headworks.system.alarms import episode_replication
from headworks.system.alarms.redaction import visible_episode
from headworks.system.api.alarms.alerts import author_and_note, unreachable_nodes
from headworks.system.api.alarms.history import period_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.redacted import redactor_for
from headworks.system.api.request_body import body_of, calling_node, number

LIMIT, LIMIT_MAX = 200, 2000


class TopicEpisodes(msgspec.Struct, frozen=True):
    """Response of GET /v1/episodes, newest first."""

    episodes: list[AlertEpisode]
    schema: str = "hw.episodes/1"


class OneEpisode(msgspec.Struct, frozen=True):
    """An episode. The `unreachable` nodes may know more of it, and receive a new note when they reconnect."""

    episode: AlertEpisode
    unreachable: list[Unreachable]
    schema: str = "hw.episode/1"


class NewNote(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/episodes/{id}/notes."""

    note: str
    by: str = ""


@endpoint(
    "GET",
    "/v1/episodes",
    role="viewer",
    query=("topic", "field", "key*", "redacted"),
    numbers=("since", "until", "limit"),
)
async def topic_episodes(context: ApiContext, http: Http) -> TopicEpisodes:
    """List the violations of the rules on a topic.

    `key` can be repeated. A violation without a field, such as a silence, matches every `field`.
    """
    topic, field = http.query_params.get("topic"), http.query_params.get("field")
    keys = set(http.query_params.getlist("key"))
    since, until = period_of(context, http)
    limit = int(number(http, "limit", LIMIT, LIMIT_MAX))
    redactor = await redactor_for(context, http)
    known = list((await context.alerts.current_episodes()).episodes.values())
    context.alerts.episode_replication.refresh_soon()

    def is_selected(item: Episode) -> bool:
        if not item.topic or topic not in (None, item.topic) or not item.overlaps(since, until):
            return False
        has_key = not keys or item.record_key in keys or item.key in keys or not item.key
        return has_key and (not field or item.field in ("", field))

    newest = await asyncio.to_thread(heapq.nlargest, limit, filter(is_selected, known), lambda item: item.since_at)
    return TopicEpisodes([episode_shape(visible_episode(item, redactor)) for item in newest])


@endpoint("GET", "/v1/episodes/{id}", role="viewer", query=("redacted",))
async def episode(context: ApiContext, http: Http) -> OneEpisode:
    """Show one episode of an alert."""
    node = (await _find(context, http)).node
    return await _synchronized(context, http, [node])


@endpoint("POST", "/v1/episodes/{id}/notes", role="responder", body=NewNote)
async def add_note(context: ApiContext, http: Http) -> OneEpisode:
    """Add a note to an episode."""
    body = await body_of(http, NewNote)
    by, text = await author_and_note(http, body.by, body.note)
    if not text.strip():
        raise Refused("cannot add an empty note")
    stored = await _find(context, http)
    context.alerts.episodes.log.add_note(stored, EpisodeNote(context.clock.now().wall, by, text))
    await context.alerts.episodes.commit()
    return await _synchronized(context, http, [stored.node, *context.nodes.peers.names])


@endpoint("POST", episode_replication.PATH, role="admin", body=EpisodeExchange, nodes=True)
async def exchange_episodes(context: ApiContext, http: Http) -> EpisodeExchange:
    """Exchange episodes between nodes."""
    request = await body_of(http, EpisodeExchange)
    await context.alerts.current_episodes()
    return await context.alerts.episode_replication.respond(request, calling_node(http) or "-")


async def _find(context: ApiContext, http: Http) -> Episode:
    id, log = http.path_params["id"], await context.alerts.current_episodes()
    if id not in log.episodes:
        await context.alerts.episode_replication.synchronize(context.nodes.peers.managed)
    if id not in log.episodes:
        hint = "list episodes with `hw alert history`"
        raise NotFound(f"cannot find the episode {id[:80]!r}", hint=hint, code="no_episode")
    return log.episodes[id]


async def _synchronized(context: ApiContext, http: Http, nodes: list[str]) -> OneEpisode:
    errors = await context.alerts.episode_replication.synchronize({*nodes} & {*context.nodes.peers.managed})
    visible = visible_episode(await _find(context, http), await redactor_for(context, http))
    return OneEpisode(episode_shape(visible), unreachable_nodes(context, errors))
