"""Publishes the planned actions of the system process and boot in their `scheduler` and `triggers` journals.

    runtime/system/scheduler   the schedules of each unit, and up to which instant their firings are recorded
    runtime/system/triggers    the other triggers of each unit
    runtime/boot/scheduler     timed actions of boot: expecting heartbeats, restarting the system process
    runtime/boot/triggers      how boot will stop each active run when the platform shuts down

These are copies for users and topic consumers; the store and boot are authoritative. Writes are therefore deferred and
coalesced. Sessions store their plans in the same format (`process_folders.py`). Created by `assemble.py`.
"""

import json
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from headworks.core.scheduling.fire_triggers import describe
from headworks.errors import Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.keys import names_in
from headworks.model.scheduling.triggers import Cron, Every, Hours, Manual
from headworks.model.state import State
from headworks.streams.log.journal_writer import JournalWriter
from headworks.system.journals.process_folders import ProcessTable, cut

LATE_S = 1.0
WAITING_MAX = 100_000  # queued plans; only the latest value of each is kept

Place = tuple[str, str]  # process and directory


class RuntimePlans:
    """Writes the four journals. `put` may be called at any time, and `run` does the writing."""

    def __init__(self, home: Path) -> None:
        self._views = home / Layout.VIEWS
        self._tables = {
            (process, name): ProcessTable(home / Layout.RUNTIME / process / name)
            for process in ("system", "boot")
            for name in ("scheduler", "triggers")
        }
        self._writer = JournalWriter(self._write, late_s=LATE_S, waiting_max=WAITING_MAX, log=log)
        self._newest: dict[tuple[Place, str], Any] = {}  # latest values of the keys queued in the writer
        self._newest_lock = threading.Lock()  # guards `_newest`

    def put(self, process: str, name: str, key: str, value: Any) -> None:
        """Set a plan, or delete it with None. A callable is evaluated at write time."""
        plan = ((process, name), key)
        with self._newest_lock:
            if plan in self._newest or self._writer.put(plan):
                self._newest[plan] = value

    # --- the system process

    def start(self, state: State) -> None:
        """Reconcile the journals with the state, deleting the plans of removed units."""
        for name in ("scheduler", "triggers"):
            for unit in self._tables["system", name].entries.keys() - state.trigger_states.keys():
                self.put("system", name, unit, None)
        for unit in state.trigger_states:
            self._update(state, unit)

    def on_commit(self, state: State, keys: set[str]) -> None:
        """Update the plans of units whose spec or trigger state has changed."""
        for unit in names_in(keys, "armed", "specs"):
            self._update(state, unit)

    def _update(self, state: State, unit: str) -> None:
        """Queue the plans lazily, because a task may run many times before they are written."""
        self.put("system", "scheduler", unit, partial(_scheduled, state, unit))
        self.put("system", "triggers", unit, partial(_triggered, state, unit))

    # --- boot

    def record_spawn(self, spec: Mapping[str, Any]) -> None:
        """Record the stop and watchdog plans of a run that boot was asked to start."""
        self.put("boot", "triggers", spec["run"], {"when": "the platform shuts down", "do": "stop", **spec["stop"]})
        if spec.get("watchdog_s"):
            plan = {"every_s": spec["watchdog_s"], "do": "expect a watchdog heartbeat"}
            self.put("boot", "scheduler", spec["run"], plan)

    def on_boot_message(self, message: Mapping[str, Any]) -> None:
        """Delete the plans of a run that has exited."""
        if message.get("event") == "ended":
            for name in ("scheduler", "triggers"):
                self.put("boot", name, str(message["run"]), None)

    def boot_seen(self, hello: Mapping[str, Any]) -> None:
        """Record boot's restart plan for this process."""
        system = hello.get("system") or {}
        plan = {"when": "the system process exits", "do": "restart it with backoff"}
        self.put("boot", "triggers", "system", {**plan, "restarts": system.get("restarts")})

    # --- writing

    async def run(self) -> None:
        """Write queued plans until cancelled."""
        await self._writer.run()

    def _write(self, plans: list[tuple[Place, str]]) -> None:
        """Write the plans, repeating for those that change during the write."""
        while plans:
            with self._newest_lock:
                values = {plan: self._newest[plan] for plan in plans}
            try:
                self._write_tables(values)
            except Refused:  # the writer drops them
                with self._newest_lock:
                    for plan in plans:
                        del self._newest[plan]
                raise
            with self._newest_lock:
                plans = [plan for plan, value in values.items() if self._newest[plan] is not value]
                for plan in values.keys() - set(plans):
                    del self._newest[plan]
        self._record_view_offsets()

    def _write_tables(self, values: Mapping[tuple[Place, str], Any]) -> None:
        waiting: dict[Place, dict[str, Any]] = {}
        for (table_key, key), value in values.items():
            waiting.setdefault(table_key, {})[key] = value() if callable(value) else value
        for table_key, changes in waiting.items():
            table = self._tables[table_key]
            changed = {key: value for key, value in changes.items() if value != table.entries.get(key)}
            for batch in cut(changed):
                table.put(dict(batch), time.time())

    def _record_view_offsets(self) -> None:
        """Record which journal each view reflects, and up to which offset."""
        views = [
            {"view": f"runtime.{process}.{name}", "topic": f"runtime.{process}.{name}", "offset": table.next_offset}
            for (process, name), table in self._tables.items()
        ]
        with suppress(OSError):  # disk full: the next write retries
            self._views.mkdir(mode=0o700, exist_ok=True)
            files.replace(
                self._views / "system.json", json.dumps({"at": time.time(), "views": views}).encode(), durable=False
            )

    def close(self) -> None:
        """Write the remaining plans and close the journals."""
        self._writer.close()
        self._record_view_offsets()
        for table in self._tables.values():
            table.close(durable=False)


def _scheduled(state: State, unit: str) -> dict[str, Any] | None:
    spec, trigger_state = state.unit(unit), state.trigger_states.get(unit)
    if spec is None or trigger_state is None:
        return None
    timed: dict[str, Any] = {}
    for number, trigger in enumerate(spec.triggers):
        if isinstance(trigger, Cron | Every):
            timed[describe(trigger)] = trigger_state.cursors.get(str(number))
        elif isinstance(trigger, Hours):
            timed["hours"] = None
    more = {"booked": trigger_state.booked, "paused_until": trigger_state.paused_until}
    return {"on_record_up_to": timed, **more} if timed or trigger_state.booked else None


def _triggered(state: State, unit: str) -> dict[str, Any] | None:
    spec, trigger_state = state.unit(unit), state.trigger_states.get(unit)
    if spec is None or trigger_state is None:
        return None
    timed = Cron | Every | Hours | Manual
    others = [msgspec.to_builtins(trigger) for trigger in spec.triggers if not isinstance(trigger, timed)]
    return {"when": others, "seen": trigger_state.seen} if others else None
