"""The option `retention` of tables and archives."""

from headworks.connector_api.declaration import Problem, interval
from headworks.foundation.durations import duration

RETENTION_S_MIN, RETENTION_S_MAX = 3600, 36_500 * 86_400


def check_retention(value: str) -> Problem | None:
    """The minimum rejects `12m`, whose author probably means months."""
    if interval(value) is None and RETENTION_S_MIN <= duration(value) <= RETENTION_S_MAX:
        return None
    return Problem("`retention` must be a duration from 1h to 36500d", "write `retention=365d`, or omit it to keep all")
