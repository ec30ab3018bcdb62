"""The facts about this stage that the home keeps (`system/stage/memory.py`), because a target may lose them.

A running stage does not depend on the system process, so new facts wait in memory while it is unavailable.
"""

import json
import time
from collections.abc import Mapping
from contextlib import suppress

from headworks.errors import Error, NotFound
from headworks.model.escaping import encode_json
from headworks.stage.run_context import current_run
from headworks.unit.calls import Endpoint, call

PATH = "/v1/self/stage/memory"
SESSION = "session"  # the key for the note of a live source
RETRY_TIMEOUT_S, RETRY_S = 5.0, 10.0


def recall(key: str) -> str:
    """A remembered value; empty if there is none, or no platform. Raises Unavailable."""
    endpoint = Endpoint(patience_s=RETRY_TIMEOUT_S)
    if not (endpoint.path and endpoint.token):
        return ""
    facts = current_run().facts
    with facts.lock:
        if key in facts.known or facts.is_complete:
            return facts.known.get(key, "")
    return recall_all().get(key, "")


def preload(durable: Mapping[str, str]) -> None:
    """Take all durable values from a request for several stages, so that they need no requests of their own."""
    facts = current_run().facts
    with facts.lock:
        facts.known = {**durable, **facts.known}
        facts.is_complete = True


def recall_all() -> dict[str, str]:
    """The values that are durable. Raises Unavailable."""
    endpoint = Endpoint(patience_s=RETRY_TIMEOUT_S)
    if not (endpoint.path and endpoint.token):
        return {}
    try:
        return dict(json.loads(call(endpoint, "GET", PATH))["entries"])
    except NotFound:  # the stage was removed
        return {}


def is_home_migrated() -> bool:
    """Whether the previous release can no longer take over, so that new formats may be written. Raises Unavailable."""
    endpoint = Endpoint(patience_s=RETRY_TIMEOUT_S)
    return not (endpoint.path and endpoint.token) or bool(json.loads(call(endpoint, "GET", PATH)).get("is_migrated"))


def remember(key: str, value: str) -> None:
    """Store a value. Repeating a call is cheap."""
    facts = current_run().facts
    with facts.lock:
        if facts.known.get(key) == value:
            return
        facts.known[key] = facts.pending[key] = value
    send_pending()


def store(key: str, value: str) -> None:
    """Like `remember`, but the value is durable when the call returns. Raises Unavailable."""
    call(Endpoint(patience_s=RETRY_TIMEOUT_S), "POST", PATH, encode_json({"entries": {key: value}}))
    facts = current_run().facts
    with facts.lock:
        facts.known[key] = value


def send_pending() -> None:
    """Send the values that the system process does not have yet."""
    facts = current_run().facts
    with facts.lock, suppress(Error):
        endpoint = Endpoint(patience_s=0.0) if facts.pending and time.monotonic() >= facts.retry_at else None
        if endpoint is not None and endpoint.path and endpoint.token:
            facts.retry_at = time.monotonic() + RETRY_S
            call(endpoint, "POST", PATH, encode_json({"entries": facts.pending}))
            facts.pending.clear()
            facts.retry_at = 0.0
