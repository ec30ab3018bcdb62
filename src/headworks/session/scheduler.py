"""The scheduler fires the timers and triggers of a session: it adds their requests to the executor's queue.

Each trigger stores its position: an event number, a store revision or a log offset. It resumes from there, so it misses
nothing while the system process or this session is down. If a request caused the event, the trigger's request becomes
its child, and the TTL breaks cycles.

See `plans.py` for when they fire, and `executor.py` for how requests run.
"""

import asyncio
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec

from headworks import names
from headworks.errors import Error, NotFound
from headworks.host.clock import Clock
from headworks.host.output.files import directory_of, instances
from headworks.host.output.lines import to_line
from headworks.model.state import REQUEST_TTL
from headworks.session.executor import PLANNED_S_MAX, Executor
from headworks.session.grammar import Watch
from headworks.session.plans import Timer, Trigger, advanced, is_hit, matches, resumed
from headworks.session.state import SessionRequest, SessionState
from headworks.session.system_api import SystemClient
from headworks.streams.log.journal_reader import JournalReader

EVENTS_WAIT_S = 20.0
POLL_INTERVAL_S = 0.3  # polling interval for log and store triggers
RETRY_DELAY_S = 0.5
CAUSE_WINDOW_S = 60.0
SLEEP_S_MAX = 10.0  # longest sleep, since the wall clock may be stepped


class Scheduler:
    """The timers and triggers of one session."""

    def __init__(self, home: Path, state: SessionState, executor: Executor, clock: Clock) -> None:
        self._home, self._state, self._executor, self._clock = home, state, executor, clock
        self._api = SystemClient(home)
        self._session = state.folder.name
        self._changed = asyncio.Event()

    def plans_changed(self) -> None:
        """Wake the loops after the timers or triggers have changed."""
        self._changed.set()
        self._changed = asyncio.Event()

    async def resolve(self, watch: Watch) -> Watch:
        """Expand the watch's subject to a full unit or instance name.

        A unit trigger raises `NotFound` for an unknown unit, as it would never fire. Events may have other subjects.
        """
        if watch.kind == "store" or not watch.about:
            return watch
        try:
            if watch.kind == "log":
                return watch._replace(about=names.resolve_one(watch.about, instances(self._home)))
            first = (await self._api.call("GET", "/v1/units", name=watch.about))["units"][0]
        except NotFound:
            if watch.kind == "unit":
                raise
            return watch
        number = names.number_of(watch.about)
        return watch._replace(about=f"{first['app']}/{first['name']}" + (f".{number}" if number is not None else ""))

    async def start_position(self, watch: Watch) -> dict[str, int]:
        """The current position, from which a new trigger starts."""
        if watch.kind == "log":
            names = self._matching_instances(watch.about)
            if not names:
                raise NotFound(
                    f"cannot follow the log of {watch.about}: no log exists", hint="enter `ps` to list units"
                )
            return {name: self._open_log(name).next_offset() for name in names}
        if watch.kind == "store":
            return {"store": (await self._api.call("GET", "/v1/changes", prefix=watch.about))["revision"]}
        return {"events": (await self._api.call("GET", "/v1/events", limit=1))["next"]}

    # --- timers

    async def run_timers(self) -> None:
        """Fire each timer when it is due, until cancelled."""
        for id, timer in self._state.timers.items():
            self._state.timers[id] = resumed(timer, self._clock.now())
        while True:
            changed = self._changed
            delays = [self.fire(id) for id in list(self._state.timers)]
            try:
                async with asyncio.timeout(min([SLEEP_S_MAX, *delays]) if delays else None):
                    await changed.wait()
            except TimeoutError:
                pass

    def fire(self, id: str) -> float:
        """Fire the timer if it is due. Returns the seconds until it is next due."""
        timer: Timer = self._state.timers[id]
        now = self._clock.now()
        if (remaining_s := timer.due_at(now)) > 0:
            return remaining_s
        if not self._executor.waits(id):
            name = f"{self._session}-{id}-{int(timer.next_at * 1000)}"
            self._submit(SessionRequest(name, timer.do, id, now.wall, deadline_s=PLANNED_S_MAX))
        next_timer = advanced(timer, now)
        self._state.put_timer(id, next_timer)
        return SLEEP_S_MAX if next_timer is None else max(0.0, next_timer.due_at(now))

    def _submit(self, request: SessionRequest) -> None:
        try:
            self._executor.submit(request)
        except Error as error:
            self._executor.on_output(request, "err", f"{error}\n")

    # --- triggers

    async def follow_events(self) -> None:
        """Fire the unit and event triggers. Polls only while there are any."""
        after = 0
        while True:
            changed, triggers = self._changed, self._triggers("unit", "event")
            if not triggers:
                after = 0
                await changed.wait()
                continue
            after = max(after, min(candidate.seen["events"] for candidate in triggers))
            try:
                response = await self._api.call("GET", "/v1/events", after=after, limit=1000, wait_s=EVENTS_WAIT_S)
            except Error:
                await asyncio.sleep(RETRY_DELAY_S)
                continue
            for event in response["events"]:
                for trigger in self._triggers("unit", "event"):
                    if event["seq"] > trigger.seen["events"] and is_hit(trigger, event):
                        cause = await self._cause(event)
                        self.hit(trigger, str(event["seq"]), {"events": event["seq"]}, cause)
            after = response["next"]

    async def run_triggers(self) -> None:
        """Fire the log and store triggers. Polls only while there are any."""
        while True:
            changed, triggers = self._changed, self._triggers("log", "store")
            if not triggers:
                await changed.wait()
            for trigger in triggers:
                if trigger.kind == "log":
                    self._poll_logs(trigger)
                else:
                    await self._poll_store(trigger)
            await asyncio.sleep(POLL_INTERVAL_S)

    def _triggers(self, *kinds: str) -> list[Trigger]:
        return [trigger for trigger in self._state.triggers.values() if trigger.kind in kinds]

    def hit(self, trigger: Trigger, source: str, seen: dict[str, int], cause: dict[str, Any] | None = None) -> None:
        """Queue the trigger's request, then save its position. A crash in between repeats the same request ID."""
        if trigger.id not in self._state.triggers:  # dropped meanwhile
            return
        now = self._clock.now().wall
        name = f"{self._session}-{trigger.id}-{source}"
        self._submit(SessionRequest(name, trigger.do, trigger.id, now, deadline_s=PLANNED_S_MAX, **(cause or {})))
        current = self._state.triggers[trigger.id]
        updated = msgspec.structs.replace(current, seen={**current.seen, **seen}, fired=current.fired + 1)
        self._state.put_trigger(trigger.id, updated)

    async def _cause(self, event: dict[str, Any]) -> dict[str, Any]:
        """The fields that make the request behind an event the parent of a new request.

        Empty if there is none or it finished long ago: a failure a week after a restart is not caused by that restart.
        """
        try:
            id = event["about"] if event["kind"].startswith("Request") else None
            if run := event["data"].get("run"):
                unit = await self._api.call("GET", f"/v1/units/{event['about']}")
                runs = [instance[name] for instance in unit["instances"] for name in ("run", "last") if instance[name]]
                id = next((entry["request"] for entry in runs if entry["id"] == run), None)
            if id is None:
                return {}
            request = (await self._api.call("GET", f"/v1/requests/{id}"))["requests"][0]
        except Error:
            return {}
        if request["ended_at"] is not None and event["at"] - request["ended_at"] > CAUSE_WINDOW_S:
            return {}
        ancestors = (id, *request["ancestors"])[:REQUEST_TTL]
        return {"parent": id, "ancestors": ancestors, "ttl": request["ttl"] - 1}

    async def _poll_store(self, trigger: Trigger) -> None:
        try:
            response = await self._api.call("GET", "/v1/changes", prefix=trigger.about, after=trigger.seen["store"])
        except Error:
            return
        for change in response["changes"]:
            self.hit(trigger, str(change["revision"]), {"store": change["revision"]})

    def _poll_logs(self, trigger: Trigger) -> None:
        for name in self._matching_instances(trigger.about):
            for offset, line in self._read_lines(name, trigger.seen.get(name, 0)):
                trigger.seen[name] = offset + 1  # not saved; rereading gives the same result
                if matches(trigger, line):
                    position = f"{zlib.crc32(name.encode()):08x}.{offset}"
                    self.hit(trigger, position, {name: offset + 1})

    def _read_lines(self, name: str, offset: int) -> Iterator[tuple[int, bytes]]:
        with self._open_log(name) as reader:
            offset = max(offset, reader.first_offset())
            for line in map(to_line, reader.read(offset)):
                yield line.offset, line.data

    def _open_log(self, name: str) -> JournalReader:
        return JournalReader(directory_of(self._home, name) / "log")

    def _matching_instances(self, about: str) -> list[str]:
        return [name for name in instances(self._home) if about in names.spellings(name)]
