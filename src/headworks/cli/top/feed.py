"""Queries the platform and submits requests in the background, and posts the results to an inbox.

Unit changes are pushed over the API's WebSocket. Everything else is polled, periodically and soon after a change. Each
query is throttled to at most a twentieth of the system process's time.

Read next: `changes.py` (the update types), `headworks/client/live.py`.
"""

import threading
import time
import uuid
from collections.abc import Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any
lazy import asyncio

from headworks.cli.top import actions
from headworks.cli.top.changes import News, StateUpdate, SystemUnavailable, UnitsChanged, start_thread
from headworks.cli.top.inbox import Inbox
from headworks.cli.top.model import Notice, UnitAction
from headworks.client import Answer, Client, name_of
from headworks.client.responses import Pauses, Problems, Request, TargetResult, TargetResults, Units, UnitShape
from headworks.client.waiting import retry_unavailable, trouble_of
from headworks.errors import NODE_UNAVAILABLE, Error
from headworks.names import short_names
lazy from headworks.cli.commands.units import sentences
lazy from headworks.client.live import follow

REMOTE_POLL_S = 2.0  # polling interval for other nodes, which do not push changes
HEALTH_POLL_S = 2.2  # shows a fault within five seconds, even if it takes two to measure
RETRY_INTERVAL_S = 0.5  # retry interval while the system process is unavailable
REFUSED_MAX, OVERLOAD_RETRY_S = 3, 5.0  # poll less often if it responds but refuses more live clients
DUTY_CYCLE_MAX = 0.05  # the largest fraction of time spent on one query
SELECTED_PAUSE_S = 0.2  # minimum interval between queries about the selected unit
STARTS_MAX = 1000
ENDS, ENDS_MAX = ("RunEnded", "RunFailed", "RunStopped"), 100
WAIT_S = 20.0
SUCCESS_NOTICE_S = 10.0  # how long a success is shown; a failure stays until dismissed


@dataclass(slots=True)
class PeriodicQuery:
    """A throttled, periodic query. `ask` returns fields of `PlatformState`."""

    ask: Callable[[], dict[str, Any]]
    every_s: float
    depends_on_units: bool = False  # also run soon after each unit change
    rest_s: float = 1.0  # minimum pause between runs
    due_at: float = 0.0
    _not_before: float = 0.0
    _is_outdated: bool = False  # something changed since the last run began

    def answer(self) -> dict[str, Any]:
        """Run the query and schedule its next run."""
        self._is_outdated = False
        started_at = time.monotonic()
        try:
            return self.ask()
        finally:
            ended = time.monotonic()
            self._not_before = ended + max(self.rest_s, (ended - started_at) / DUTY_CYCLE_MAX)
            self.due_at = self._not_before if self._is_outdated else max(ended + self.every_s, self._not_before)

    def hurry(self) -> None:
        """Run the query as soon as the throttle allows."""
        self._is_outdated = True
        self.due_at = min(self.due_at, self._not_before)


class Feed:
    """Runs all queries to the platform, until `close`."""

    def __init__(self, client: Client, inbox: Inbox[News]) -> None:
        self._client, self._inbox = client, inbox
        self._selected, self._is_explained = "", False
        self._refused = 0  # consecutive refused connections
        self._changed = threading.Event()
        self._is_closed = False
        self._ends_query = PeriodicQuery(self._fetch_ends, 30.0, True, SELECTED_PAUSE_S)
        self._why_query = PeriodicQuery(self._fetch_why, 5.0, True, SELECTED_PAUSE_S)
        self._schedules = PeriodicQuery(self._fetch_schedules, 30.0)
        self._queries = [
            PeriodicQuery(
                lambda: {"problems": with_missing_nodes(client.fetch(Problems, "GET", "/v1/problems"))}, 10.0, True
            ),
            self._why_query,
            self._ends_query,
            PeriodicQuery(self._measure_usage, 5.0 if client.node is None else REMOTE_POLL_S),
            PeriodicQuery(lambda: {"health": client.health()}, HEALTH_POLL_S),
            self._schedules,
        ]
        self._pushed: set[str] = set()  # instances that changed since the usage query began
        self._remote_units: dict[str, UnitShape] = {}  # units of other nodes
        self._update_lock = threading.Lock()  # orders unit updates
        self._following: tuple[asyncio.AbstractEventLoop, asyncio.Task[None]] | None = None
        for work in (self._run_queries, self._follow):
            start_thread(inbox, work)

    def close(self) -> None:
        """Stop querying, without waiting for responses in flight."""
        self._is_closed = True
        self._changed.set()
        if self._following is not None:
            loop, task = self._following
            with suppress(RuntimeError):  # the loop has already closed
                loop.call_soon_threadsafe(task.cancel)

    def select(self, instance: str, *, is_explained: bool) -> None:
        """Poll the exits of this instance and, if `is_explained`, its `hw why`. An empty name selects none."""
        if (instance, is_explained) != (self._selected, self._is_explained):
            self._selected, self._is_explained = instance, is_explained
            self._why_query.hurry()
            self._ends_query.hurry()
            self._changed.set()

    # --- changes of units

    def _follow(self) -> None:
        asyncio.run(self._follow_changes())

    async def _follow_changes(self) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._following = asyncio.get_running_loop(), task
        with suppress(asyncio.CancelledError):
            while not self._is_closed:
                try:
                    await self._receive_changes()
                except Error:
                    await asyncio.sleep(self._poll_once())

    def _poll_once(self) -> float:
        """Poll once without the WebSocket, and return the delay before reconnecting.

        The response comes from boot, or from a system process that has too many live clients.
        """
        response = self._client.units_or_none()  # the event loop has nothing else to do
        if response is None or "stale" in response:
            self._inbox.put(SystemUnavailable(response))
            return RETRY_INTERVAL_S
        self._inbox.put(UnitsChanged(response["units"], is_all=True))
        self._refused += 1
        return RETRY_INTERVAL_S if self._refused < REFUSED_MAX else OVERLOAD_RETRY_S

    async def _receive_changes(self) -> None:
        is_first = True
        async with aclosing(follow(self._client.home, subscribe=["units", "events"])) as messages:
            async for message in messages:
                self._refused = 0
                if message["type"] == "units":
                    with self._update_lock:
                        self._pushed.update(map(name_of, message["units"]), message["gone"])
                        self._inbox.put(UnitsChanged(message["units"], message["gone"], is_first, is_own=True))
                    is_first = False
                self._expedite_queries()

    def _expedite_queries(self) -> None:
        for query in self._queries:
            if query.depends_on_units:
                query.hurry()
        self._changed.set()

    # --- everything else

    def _run_queries(self) -> None:
        while not self._is_closed:
            query = min(self._queries, key=lambda candidate: candidate.due_at)
            if self._changed.wait(max(0.0, query.due_at - time.monotonic())):
                self._changed.clear()
                if query.due_at > time.monotonic():
                    continue
            with suppress(Error):  # the other thread reports an unavailable system process
                if fields := query.answer():
                    self._inbox.put(StateUpdate(fields))

    def _fetch_why(self) -> dict[str, Any]:
        if not self._selected or not self._is_explained:
            return {}
        try:
            return {"why": self._client.why(self._selected)}
        except Error as error:
            return {"why": {"error": error.message}}

    def _fetch_ends(self) -> dict[str, Any]:
        if not self._selected:
            return {}
        events = self._client.events(about=self._selected, kind=ENDS, limit=ENDS_MAX)["events"]
        return {"ends": {event["data"]["run"]: event for event in events if "run" in event["data"]}}

    def _measure_usage(self) -> dict[str, Any]:
        """Poll CPU, memory and other values that vary without a state change."""
        self._pushed.clear()
        response = self._client.fetch(Units, "GET", "/v1/units")
        with self._update_lock:
            units = [unit for unit in response["units"] if name_of(unit) not in self._pushed]
            units += missing_units(self._remote_units, response)
            before, self._remote_units = (
                self._remote_units,
                {name: unit for unit in units if "@" in (name := name_of(unit))},
            )
            self._inbox.put(UnitsChanged(units, [*(before.keys() - self._remote_units.keys())]))
        return {"trouble": trouble_of(response)}

    def _fetch_schedules(self) -> dict[str, Any]:
        firings = self._client.next(count=STARTS_MAX, each=1)["firings"]
        return {
            "starts": {firing["unit"]: firing["at"] for firing in reversed(firings)},
            "pauses": self._client.fetch(Pauses, "GET", "/v1/pauses")["pauses"],
        }

    # --- requests

    def request(self, action: UnitAction) -> None:
        """Submit an action in the background, and report its result as a notice."""
        start_thread(self._inbox, partial(self._execute, action))

    def _execute(self, action: UnitAction) -> None:
        id, title = uuid.uuid4().hex[:12], actions.title(action)  # the ID makes retries idempotent
        self._inbox.put(Notice(id, f"{title} …"))
        try:
            submit = partial(self._client.ask, action.verb, action.targets, id=id)
            request = retry_unavailable(self._client, submit, final=NODE_UNAVAILABLE)
            while request["status"] == "open" and not self._is_closed:
                request = retry_unavailable(self._client, partial(self._client.request, request["id"], wait_s=WAIT_S))
            notice = replace(result_of(request, title, self._results(request)), id=id)
        except Error as error:
            hint = f"; {error.hint}" if error.hint else ""
            notice = Notice(id, f"{title}: {error.message}{hint}", "red")
        self._inbox.put(notice)
        if action.verb in ("pause", "resume"):
            self._schedules.hurry()
        self._expedite_queries()

    def _results(self, request: Request) -> list[TargetResult]:
        """The result for each instance, if the request has several."""
        if len(request["targets"]) > 1:
            with suppress(Error):
                return list(
                    self._client.fetch(TargetResults, "GET", f"/v1/requests/{request['id']}/targets")["targets"]
                )
        return []


def with_missing_nodes(problems: Problems) -> Answer:
    """Add a problem for each unreachable node, since none of its units may be listed."""
    lost = [{"text": node["reason"], "fix": "", "try": "hw node ls"} for node in problems.get("unreachable") or ()]
    return {**problems, "platform": [*lost, *problems["platform"]]}


def missing_units(known: dict[str, UnitShape], response: Units) -> list[UnitShape]:
    """The units of unreachable nodes, with their state set to `unknown`."""
    reasons = {node["node"]: node["reason"] for node in response.get("unreachable") or ()}
    return [
        {**unit, "found": "unknown", "pid": None, "ok": False, "reason": reasons[unit["node"]]}
        for unit in known.values()
        if unit["node"] in reasons
    ]


def result_of(request: Request, title: str, results: list[TargetResult]) -> Notice:
    """The notice for a completed request. For several instances, it gives counts and names those that failed."""
    if results:
        failed = [result for result in results if result["status"] == "failed"]
        text = f"{title}: all done"
        if failed:
            reasons = "; ".join(short_names(result["text"]) for result in failed)
            text = f"{title}: {len(results) - len(failed)} done, {len(failed)} failed: {reasons}"
    else:
        text = "; ".join(map(short_names, sentences(request)))
    if request["status"] == "failed":
        return Notice(request["id"], text, "red")
    return Notice(request["id"], text, "green", time.time() + SUCCESS_NOTICE_S)
