"""Converts another tool's restart rules to `restart:` settings, and reports the differences.

Those tools count consecutive failed starts, whereas Headworks counts failures within a time window. The window must
therefore span that many starts, and a successful start must reset the count.

Read next: `supervisord.py`.
"""

from collections.abc import Sequence
from typing import Any

from headworks.config.importers.draft import Draft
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


def unless_exit(expected: Sequence[int]) -> dict[str, Any]:
    """Restart after any other exit. `on-failure` would take a SIGTERM from elsewhere for a clean exit."""
    return {"policy": "always", "prevent": list(expected)}


def note_restarts(draft: Draft, default_limit: str = "") -> None:
    """Report how the restarts of the draft's services differ. The old supervisor gives up after `default_limit`."""
    for unit in (unit for unit in draft.units if unit.section == "services"):
        restart = (draft.classes.get(unit.settings.get("class", ""), {}) | unit.settings).get("restart", "always")
        restart = restart if isinstance(restart, dict) else {"policy": restart}
        if restart.get("policy") == "never":
            continue
        if restart.get("factor") == 1:
            text = "the first restart after a run of a second or more happens without the delay"
            draft.to_check(unit.location, "restart delay", text)
        if "on_limit" not in restart:
            before = f"{draft.format.name} gives up after {default_limit} by default, whereas " if default_limit else ""
            text = (
                f"{before}a service that keeps failing is retried indefinitely, and less often; see `restart.on_limit`"
            )
            draft.to_check(unit.location, "restart limit", text)
