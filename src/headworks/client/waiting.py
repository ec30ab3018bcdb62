"""Support for callers that poll the platform: retry while it restarts, and give up when it cannot make progress."""

import time
from collections.abc import Callable, Mapping
from typing import Any

from headworks.client import OUTAGE_TIMEOUT_S, Client
from headworks.errors import Unavailable
lazy from headworks.client.boot import pid_of
lazy from headworks.client.offline import HELD

NOT_COMMITTED = "not_committed"  # error code when state cannot be persisted; needs disk space, not a retry


def retry_unavailable[T](
    client: Client, call: Callable[[], T], *, away_s: float = OUTAGE_TIMEOUT_S, final: str = ""
) -> T:
    """Retry `call()` while the system process is unavailable and boot is running to restart it.

    `final` is an additional error code that is not retried.
    """
    deadline = time.monotonic() + away_s
    while True:
        try:
            return call()
        except Unavailable as error:
            if error.code in (HELD, NOT_COMMITTED, final) or time.monotonic() > deadline or pid_of(client.home) is None:
                raise
            time.sleep(0.1)


def trouble_of(response: Mapping[str, Any]) -> str:
    """The reason in an API response why the platform cannot persist its state, or an empty string."""
    store = response.get("store")
    return str(response.get("trouble") or (store.get("trouble") if isinstance(store, dict) else "") or "")


def check_writable(units: Mapping[str, Any], hint: str) -> None:
    """Raise Unavailable if the platform cannot persist its state, since the awaited change then cannot happen."""
    if trouble := trouble_of(units):
        raise Unavailable(f"cannot persist the platform's state: {trouble}", hint=hint)
