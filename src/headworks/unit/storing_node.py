"""Rewrites the errors of a unit's topic client to name the node that stores the topics.

The client knows only the loopback address of the topic link, which is of no help to the user. The platform is queried
each time (`system/api/streaming/topics.py`), because another node may take over while a unit runs.
"""

import json
from contextlib import suppress

from headworks.errors import Error, Unavailable
from headworks.unit.calls import Endpoint, call_once

RESPONSE_TIMEOUT_S = 2.0


class StoringNode:
    """Maps link addresses to nodes. Uses the last known mapping while the platform is unavailable."""

    def __init__(self) -> None:
        self._links: dict[str, str] = {}

    def named_in(self, error: Error) -> Error:
        """Replace an error about a link with one that names its node. Other errors are returned unchanged."""
        endpoint = Endpoint()
        if error.code != "broker_away" or not (endpoint.path and endpoint.token):
            return error
        with suppress(OSError, Error):
            self._links = json.loads(call_once(endpoint, "GET", "/v1/self/topics", timeout_s=RESPONSE_TIMEOUT_S)).get(
                "links", {}
            )
        for address, node in self._links.items():
            if f" at {address}:" in error.message:
                hint = f"check that {node} is up and reachable with `hw node ls`"
                return Unavailable(f"cannot reach the topics on node {node}", hint=hint, code=error.code)
        return error
