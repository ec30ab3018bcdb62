"""Turns persistent conditions into alerts (`core/alerts.py`) and passes them to the notifier.

It runs after each change, and sleeps while there are no problems. It does not wait for its decisions to be committed,
so alerts are raised and sent even while the store is not writable.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

from msgspec.structs import replace

from headworks.core.alerts import Findings, Memory, judge, next_check_s
from headworks.model.alerts import Alert, AlertsSeen, Problem
from headworks.model.conditions import Condition
from headworks.model.keys import ALERTS_KEY, PLATFORM_KEY
from headworks.model.state import State
from headworks.system.health.sources.units import is_final
from headworks.system.health.survey import ConditionSurvey
from headworks.system.loop.controller import Controller
from headworks.system.notifications.notifier import Notifier

DEBOUNCE_S = 1.0  # changes within this time are examined together
URGENT_DEBOUNCE_S = 0.02  # the same after a permanent failure
BUSY_FRACTION = 0.1  # of the event loop's time, at most


class AlertWatch:
    """Raises, repeats and resolves alerts while the platform runs."""

    def __init__(self, controller: Controller, survey: ConditionSurvey, notifier: Notifier) -> None:
        self._controller, self._survey, self._notifier = controller, survey, notifier
        self._memory = Memory()
        self._changed, self._urgent = asyncio.Event(), asyncio.Event()
        self._uncommitted: dict[str, tuple[int, Alert | None]] = {}  # with the turn that commits each change

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Schedule a check after a relevant commit. One without keys has only events, possibly from health."""
        names = self._survey.units.on_commit(state, keys)
        instances = filter(None, map(state.instances.get, names))
        if any(is_final(instance) and instance.unit not in state.alerts for instance in instances):
            self._urgent.set()
        if names or not keys or ALERTS_KEY in keys or PLATFORM_KEY in keys:
            self._changed.set()

    def wake(self) -> None:
        """Check again, because the members or the conditions have changed."""
        self._changed.set()

    async def run(self) -> None:
        """Run until cancelled."""
        await self._controller.first_turn_done.wait()
        while True:
            started_at = time.monotonic()
            wait_s = await self._check()
            rest_s = min(DEBOUNCE_S, max(URGENT_DEBOUNCE_S, (time.monotonic() - started_at) / BUSY_FRACTION))
            await _until(self._changed, wait_s)
            await _until(self._urgent, DEBOUNCE_S - rest_s)
            await asyncio.sleep(rest_s)
            self._changed.clear()
            self._urgent.clear()

    async def _check(self) -> float | None:
        """Report the changes, and return the delay before the next check if nothing else changes."""
        snapshot = await self._survey.update()
        state, spec, now = snapshot.state, snapshot.state.spec, snapshot.now
        settings = self._notifier.cluster.settings
        if state.shutting_down or (spec is None and not self._notifier.has_destinations):
            return None
        conditions = {condition.id: condition for condition in self._controller.conditions.all()}

        def resolution(id: str, text: str) -> str:
            return "" if id in conditions else self._survey.resolution(state, id, text)

        alerts = self._open_alerts()
        problems = [_problem(condition) for condition in conditions.values() if not condition.pending]
        known = dict.fromkeys(self._memory.wrong, "") | {id: alert.problem.text for id, alert in alerts.items()}
        resolved = {id: reason for id, text in known.items() if (reason := resolution(id, text))}
        if (seen := judge(alerts, Findings(problems, resolved), self._memory, settings, now)) is not None:
            self._report(replace(seen, at=now.wall), alerts)
            alerts = self._open_alerts()
        self._notifier.update(alerts, lambda alert: resolution(alert.problem.about, alert.problem.text))
        delays = next_check_s(alerts, self._memory, settings, now), self._survey.next_update_s()
        return min((delay_s for delay_s in delays if delay_s is not None), default=None)

    def _report(self, seen: AlertsSeen, alerts: dict[str, Alert]) -> None:
        changes: dict[str, Alert | None] = dict.fromkeys(seen.solved)
        changes |= {alert.problem.about: alert for alert in seen.raised}
        changes |= {problem.about: alerts[problem.about].repeated(problem, seen.at) for problem in seen.repeated}
        self._uncommitted |= {id: (self._controller.next_turn, alert) for id, alert in changes.items()}
        self._controller.report(seen)

    def _open_alerts(self) -> dict[str, Alert]:
        """The stored alerts, with the changes that the loop has not committed yet."""
        done = self._controller.turns_done
        self._uncommitted = {id: change for id, change in self._uncommitted.items() if change[0] > done}
        alerts = {**self._controller.state.alerts, **{id: alert for id, (_, alert) in self._uncommitted.items()}}
        return {id: alert for id, alert in alerts.items() if alert is not None}


def _problem(condition: Condition) -> Problem:
    return Problem(
        condition.id,
        condition.text,
        condition.failed,
        condition.waiting,
        condition.run,
        condition.final,
        condition.fix,
        condition.command,
        shared=condition.cluster_wide or bool(condition.node),
        recurred_at=condition.recurred_at,
    )


async def _until(event: asyncio.Event, wait_s: float | None) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(wait_s):
            await event.wait()
