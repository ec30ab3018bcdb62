"""Endpoints for the collection spans of sources. Read next: `system/unit_data/collection_spans.py`."""

from starlette.responses import Response

from headworks import names
from headworks.errors import NotFound, Refused
from headworks.model.signals.spans import (
    KEEPS_STATES_PATH,
    NODES_PATH,
    PATH,
    SAVE_PATH,
    STAGE_SOURCES_PATH,
    CollectingSources,
    SignalTopic,
)
from headworks.model.stage.specs import without_topic_options
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import number, unit_of

REVISION_MAX = 2**53


@endpoint("GET", PATH, role="admin", query=("topic",))
async def collection_spans(context: ApiContext, http: Http) -> CollectingSources:
    """List when the sources of a topic collected which devices."""
    if not (topic := http.query_params.get("topic")):
        raise Refused("cannot list collection spans: `topic` is missing")
    return CollectingSources(context.spans.of_topic(topic))


@endpoint("POST", SAVE_PATH, role="admin")
async def save_spans(context: ApiContext, http: Http) -> Response:
    """Store the collection spans now, for a backup."""
    await context.spans.save()
    return Response(status_code=204)


@endpoint("GET", NODES_PATH, role="admin", numbers=("after",), nodes=True)
async def changed_spans(context: ApiContext, http: Http) -> CollectingSources:
    """List the changes of this node's collection spans, for a server."""
    return context.spans.changes_after(int(number(http, "after", 0, REVISION_MAX)))


@endpoint("GET", KEEPS_STATES_PATH)
async def signal_topic(context: ApiContext, http: Http) -> SignalTopic:
    """Check whether the calling stage reads a topic of devices."""
    return SignalTopic(context.spans.has_signals(_source_topic(context, http)))


@endpoint("GET", STAGE_SOURCES_PATH)
async def stage_sources(context: ApiContext, http: Http) -> CollectingSources:
    """List the collection spans of the topic that the calling stage reads."""
    return CollectingSources(context.spans.of_topic(_source_topic(context, http)))


def _source_topic(context: ApiContext, http: Http) -> str:
    unit = context.controller.state.unit(names.unit_of(unit_of(context, http).instance))
    if unit is None or unit.stage is None:
        raise NotFound("cannot find the topic: this unit is not a stage")
    return without_topic_options(unit.stage.source)
