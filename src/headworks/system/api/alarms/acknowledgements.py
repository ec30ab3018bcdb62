"""The endpoint that acknowledges many alerts at once. Servers also forward acknowledgements to it."""

from msgspec.structs import replace

from headworks.system.api.alarms.alerts import (
    Acknowledged,
    Acknowledgements,
    acknowledge_ids,
    author_and_note,
    redacted,
)
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, calling_node


@endpoint("POST", "/v1/acknowledgements", role="responder", body=Acknowledgements, nodes=True)
async def acknowledge_many(context: ApiContext, http: Http) -> Acknowledged:
    """Acknowledge several alerts by their IDs."""
    body = await body_of(http, Acknowledgements)
    by, note = await author_and_note(http, body.by, body.note)
    response = await acknowledge_ids(context, replace(body, by=by, note=note))
    return await redacted(context, response) if calling_node(http) else response
