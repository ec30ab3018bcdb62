"""Converts another tool's retry limit to `restart:` settings.

Those tools count consecutive failed starts, whereas Headworks counts failures within a time window. The window must
therefore span that many starts, and a successful start must reset the count.

Read next: `supervisord.py`.
"""

from typing import Any

from headworks.foundation.durations import duration_text
from headworks.model.specs import Restart

RETRIES_MAX = 50  # a higher limit is treated as unlimited


def restart_limit(retries: int, comes_up_s: float, wait_s: float = 1.0, factor: float = 2.0) -> dict[str, Any]:
    """The settings for `retries` retries with an initial backoff of `wait_s`, or none if retries are unlimited.

    A start counts as successful after `comes_up_s`.
    """
    if retries > RETRIES_MAX:
        return {}
    waits_s = (min(Restart().backoff_max_s, wait_s * factor ** max(0, number - 1)) for number in range(retries))
    series_s = sum(waits_s) * (1 + Restart().jitter) + (retries + 1) * comes_up_s
    minutes = 1 + int(1.5 * series_s // 60)
    return {
        "backoff": duration_text(wait_s),
        **({"factor": factor} if factor != Restart().factor else {}),
        "intensity": f"{retries + 1} in {duration_text(minutes * 60)}",
        "reset_after": "1s",
        "on_limit": "fail",
    }
