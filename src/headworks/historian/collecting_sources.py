"""Fetches the collection spans of a topic's sources, for reports and charts."""

from urllib.parse import urlencode

import msgspec

from headworks.client import Client
from headworks.errors import NotFound
from headworks.model.signals.spans import PATH, CollectingSource, CollectingSources


def collecting_sources(client: Client, topic: str) -> list[CollectingSource]:
    """Empty while the system process still runs a version that records none."""
    try:
        response = client.call("GET", f"{PATH}?{urlencode({'topic': topic})}")
    except NotFound:
        return []
    return msgspec.convert(response, CollectingSources).sources
