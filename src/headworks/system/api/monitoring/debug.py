"""Internal statistics of the system process, for `hw debug`."""

import asyncio
from typing import Any

from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.loop.tasks import busy_workers


@endpoint("GET", "/v1/debug/state", role="admin")
async def statistics(context: ApiContext, http: Http) -> dict[str, Any]:
    """Get statistics of the system process."""
    state, output = context.controller.state, context.log_subscriptions.output.statistics().values()
    return {
        "schema": "hw.debug/1",
        "loop": {
            "turns": context.controller.turns,
            "due": len(state.timers),
            "commits": context.state_store.commits,
            "commit_s": context.state_store.commit_s,
        },
        "history": context.history.statistics(),
        "channel": context.unit_data.statistics(),
        "output": {name: sum(counts[name] for counts in output) for name in ("lines", "bytes", "dropped_bytes")},
        "values": context.unit_data.values.statistics(),
        "instances": len(state.instances),
        "requests": len(state.requests),
        "tasks": len(asyncio.all_tasks()),
        "background": {"workers": busy_workers(), "notifications": context.notifier.is_busy},
    }
