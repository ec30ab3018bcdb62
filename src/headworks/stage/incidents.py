"""Reports one-time incidents of this run, such as lost records, which the next run could not detect again.

They are logged, and sent to the system process, which stores them until an operator acknowledges them
(`system/stage/incidents.py`). While that process is unavailable, they wait in memory. If the run ends
first, the next system process finds them in the log (`system/health/sources/logged_incidents.py`).
"""

import logging
import time
from contextlib import suppress

from headworks.errors import Error
from headworks.host.stage_workers import RESTARTS_VARIABLE
from headworks.model.escaping import encode_json
from headworks.model.report_limits import DETAIL_MAX
from headworks.model.stage.specs import UNSENT_INCIDENT
from headworks.stage.run_context import current_run
from headworks.unit.calls import Endpoint, call, variable

TIMEOUT_S = 5.0
PENDING_MAX = 100  # further incidents are only logged
REPEAT_S = 60.0  # a recurring incident is sent at most this often: each report is a disk write


def report(text: str, key: str = "") -> None:
    """Record an incident. It replaces one with the same text, or one of this run with the same `key`."""
    run = variable("HEADWORKS_RUN") + variable(RESTARTS_VARIABLE)  # in a new worker, counts begin at 0 again
    key, pending = f"{run}:{key}" if key else text, current_run().incidents
    with pending.lock:
        if pending.texts.get(key) != text:
            logging.getLogger("headworks").error("%s", text)
        if key in pending.texts or len(pending.texts) < PENDING_MAX:
            pending.texts[key] = text
    send_pending()


def report_durably(text: str, key: str) -> None:
    """Record an incident before its evidence is discarded. It replaces one with the same `key`. Raises Unavailable."""
    logging.getLogger("headworks").error("%s", text)
    _send(Endpoint(patience_s=TIMEOUT_S), key, text)


def _send(endpoint: Endpoint, key: str, text: str) -> None:
    body = encode_json({"key": key[:DETAIL_MAX], "text": text[:DETAIL_MAX]})
    call(endpoint, "POST", "/v1/self/stages/incidents", body)


def send_pending(repeat_s: float = REPEAT_S) -> None:
    """Send the incidents that the system process does not have yet."""
    pending = current_run().incidents
    with pending.lock, suppress(Error):
        for key in [key for key, sent_at in pending.sent_at.items() if time.monotonic() - sent_at >= repeat_s]:
            del pending.sent_at[key]
        for key in [key for key in pending.texts if key not in pending.sent_at]:
            endpoint = Endpoint(patience_s=0.0)
            if endpoint.path and endpoint.token:
                _send(endpoint, key, pending.texts[key])
                pending.sent_at[key] = time.monotonic()
            del pending.texts[key]


def flush() -> None:
    """At the end of a run, send the pending incidents, or mark them in the log."""
    send_pending(repeat_s=0.0)
    pending = current_run().incidents
    with pending.lock:
        for text in pending.texts.values():
            logging.getLogger("headworks").error("%s%s", UNSENT_INCIDENT, text)
