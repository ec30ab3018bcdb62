"""Sends a write to a device in a single attempt, without waiting for an unavailable platform."""

import json
import os
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, cast

from headworks.client.calls import exchange
from headworks.client.responses import WriteResponse
from headworks.errors import Unavailable, from_dict
from headworks.foundation.http_client import REQUEST_KEY_HEADER
from headworks.home import Layout
from headworks.model.signals.writes import OUTCOME_S_MAX, WRITE_S_MAX

RESPONSE_S = OUTCOME_S_MAX + 3 * WRITE_S_MAX  # longer than a server waits for another node


def send_write(home: Path, request: Mapping[str, Any]) -> WriteResponse:
    """See `Client.write`. The deadline also covers the time for which the request waits in the socket."""
    at = time.time()
    body = json.dumps({**request, "not_after": at + WRITE_S_MAX}).encode()
    headers = {REQUEST_KEY_HEADER: os.urandom(8).hex()}
    try:
        path = str(home / Layout.SYSTEM_SOCKET)
        status, received = exchange(path, "POST", "/v1/writes", body, timeout_s=RESPONSE_S, headers=headers)
        response = json.loads(received)
    except Unavailable as error:
        outcome, reason = "refused" if "unsent" in error.detail else "unknown", error.message
    except ValueError:
        outcome, reason = "unknown", "cannot parse the platform's response"
    else:
        if status < 400:
            return cast(WriteResponse, response)
        failure = from_dict(response)
        if status < 500:
            raise failure
        outcome, reason = "unknown", failure.message
    known = {name: request[name] for name in ("device", "field", "value", "note", "stage", "node")}
    unknown = {"id": "", "by": "", "before": None, "after": None, "unit": ""}
    return cast(
        WriteResponse, {**known, **unknown, "at": at, "outcome": outcome, "reason": reason, "schema": "hw.write/1"}
    )
