"""Asks the system process which sources collect the topic that this stage reads. See `signals/timelines.py`."""

import msgspec

from headworks.model.signals.spans import STAGE_SOURCES_PATH, CollectingSource, CollectingSources
from headworks.unit.calls import Endpoint, call_once

TIMEOUT_S = 2.0
FRESH_S = 2.0  # the age up to which a response serves newer records
RETRY_S = 10.0


def fetch_sources() -> list[CollectingSource]:
    """Raises Error or OSError if the system process is unavailable."""
    if not (endpoint := Endpoint()).path:
        return []
    response = call_once(endpoint, "GET", STAGE_SOURCES_PATH, b"", TIMEOUT_S)
    return msgspec.json.decode(response, type=CollectingSources).sources
