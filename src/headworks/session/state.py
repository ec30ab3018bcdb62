"""A session's persistent state, in the four journal directories that every runtime process has.

Changes are written before they take effect, so a killed session restarts with its variables, timers, triggers and
requests. It runs the queued requests and marks the running one as interrupted, since its progress is unknown. Nothing
runs twice.

The storage is in `headworks/system/journals/process_folders.py`. Modified by `executor.py`, `builtins.py` and
`scheduler.py`.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Literal

import msgspec

from headworks.foundation import files
from headworks.home import Layout
from headworks.host.clock import Clock
from headworks.model.state import REQUEST_TTL
from headworks.session.plans import Timer, Trigger
from headworks.system.journals.process_folders import ProcessTable

CLOSED_MAX = 200  # finished requests kept in memory; the journal has all of them
RESULT_CHARS_MAX = 2000


class SessionRequest(msgspec.Struct, frozen=True):
    """A request to this session. `by`: `front`, or the timer or trigger that made it."""

    id: str
    do: str
    by: str
    at: float
    status: Literal["waiting", "open", "done", "failed"] = "waiting"
    result: str = ""  # the tail of its output
    code: int | None = None
    began_at: float | None = None
    ended_at: float | None = None
    parent: str | None = None
    ancestors: tuple[str, ...] = ()
    ttl: int = REQUEST_TTL
    deadline_s: float | None = None  # counted from when it starts running

    @property
    def is_over(self) -> bool:
        return self.status in ("done", "failed")


class SessionState:
    """The requests, timers, triggers and variables of one session."""

    def __init__(self, home: Path, id: str, clock: Clock) -> None:
        self.folder, self._clock = home / Layout.SESSIONS_FOLDER / id, clock
        self.archives, self._views = home / Layout.SESSION_ARCHIVES / id, home / Layout.VIEWS / f"session-{id}.json"
        self._tables = {name: ProcessTable(self.folder / name) for name in Layout.JOURNALS}
        self.requests = self._read("requests", SessionRequest)
        self.timers = self._read("scheduler", Timer)
        self.triggers = self._read("triggers", Trigger)
        for request in [request for request in self.requests.values() if request.status == "open"]:
            self.put_request(
                msgspec.structs.replace(
                    request,
                    status="failed",
                    result=f"{request.result}\ninterrupted: the session ended while this command was running".strip(),
                    ended_at=self.now_s(),
                )
            )

    def _read(self, name: str, kind: type[Any]) -> dict[str, Any]:
        return {key: msgspec.convert(value, kind) for key, value in self._tables[name].entries.items()}

    def now_s(self) -> float:
        return self._clock.now().wall

    @property
    def variables(self) -> Mapping[str, Any]:
        """By name: `{"value": …, "published": …}`."""
        return self._tables["data"].entries

    def values(self) -> dict[str, str]:
        """The value of each variable, by name."""
        return {name: variable["value"] for name, variable in self.variables.items()}

    def put_variable(self, name: str, value: str, *, published: bool) -> None:
        self._put("data", name, {"value": value, "published": published, "at": self.now_s()})

    def drop_variable(self, name: str) -> None:
        self._put("data", name, None)

    def put_timer(self, id: str, timer: Timer | None) -> None:
        self._put("scheduler", id, timer, self.timers)

    def put_trigger(self, id: str, trigger: Trigger | None) -> None:
        self._put("triggers", id, trigger, self.triggers)

    def put_request(self, request: SessionRequest) -> None:
        self._put("requests", request.id, request, self.requests)
        closed = [stored.id for stored in self.requests.values() if stored.is_over]
        for old in closed[: max(0, len(closed) - CLOSED_MAX)]:
            del self.requests[old]
            self._tables["requests"].entries.pop(old, None)

    def _put(self, name: str, key: str, value: Any, cache: dict[str, Any] | None = None) -> None:
        self._tables[name].put({key: value}, self.now_s())
        if cache is not None and value is None:
            cache.pop(key, None)
        elif cache is not None:
            cache[key] = value

    def new_id(self, prefix: str) -> str:
        """The first unused ID of the form `t1`, `t2`, …."""
        used = self.timers.keys() | self.triggers.keys()
        return next(name for number in range(1, len(used) + 2) if (name := f"{prefix}{number}") not in used)

    # --- maintenance

    def refresh(self) -> None:
        """Rewrite all tables and the views file."""
        for table in self._tables.values():
            table.refresh(self.now_s())
        self.note_views()

    def note_views(self) -> None:
        """Record which journal each view reflects, and up to which offset."""
        topic = f"runtime.sessions.{self.folder.name}"
        views = [
            {"view": f"{topic}.{name}", "topic": f"{topic}.{name}", "offset": table.next_offset}
            for name, table in self._tables.items()
        ]
        self._views.parent.mkdir(mode=0o700, exist_ok=True)
        files.replace(self._views, json.dumps({"at": self.now_s(), "views": views}).encode(), durable=False)

    def archive(self, to: Path) -> int:
        """Archive the variables, and return the number of records."""
        return self._tables["data"].archive(to)

    def restore(self, away: Path) -> int:
        """Restore archived variables, and return the number of records."""
        return self._tables["data"].restore(away)

    def end(self) -> None:
        """Remove all timers and triggers, and fail the unfinished requests."""
        for id in list(self.timers):
            self.put_timer(id, None)
        for id in list(self.triggers):
            self.put_trigger(id, None)
        for request in [request for request in self.requests.values() if not request.is_over]:
            self.put_request(
                msgspec.structs.replace(request, status="failed", result="the session ended", ended_at=self.now_s())
            )
        files.remove(self._views)

    def close(self) -> None:
        """Close the tables without syncing, as the data only has to outlive the process."""
        for table in self._tables.values():
            table.close(durable=False)
