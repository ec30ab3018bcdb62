"""Translates boot's messages into events for the loop. Pure.

Boot numbers its events and replays the retained ones to each new client. Replayed state changes (started, ready, ended)
are applied again. Replayed alarms are skipped, because acting on them twice would kill a healthy run.

Next: `connection.py`.
"""

from collections.abc import Callable, Mapping
from typing import Any, Literal

from headworks.foundation.sizes import size
from headworks.model.events import (
    BootSeen,
    Event,
    RunEnded,
    RunNotified,
    RunReady,
    RunStarted,
    RunStatus,
    ShutdownBegan,
    StopCommandFailed,
    StopEscalated,
    WatchdogMissed,
)
from headworks.model.state import Exit, State, Status
from headworks.names import instance_of
from headworks.native import signals

PLATFORM_PREFIX = "@"  # run ID prefix of the platform's own processes; no unit name has it, and the loop ignores them
API_SOCKET = "@system/"  # prefix of boot's names for the API sockets; no unit name has it
NODE_SOCKET = "@node/"  # likewise, for the socket that other nodes connect to
LASTING = frozenset({
    "started", "ready", "status", "reloading", "stopping", "extended", "mainpid", "stop_command_failed", "ended",
    "shutdown",
})  # fmt: skip


def boot_seen(hello: Mapping[str, Any], listed: Mapping[str, Any], restored_start: int | None = None) -> BootSeen:
    """Build `BootSeen` from the responses to `hello` and `list`."""
    runs = [run for run in listed.get("runs", []) if not run["run"].startswith(PLATFORM_PREFIX)]
    alive = {run["run"]: int(run["pid"]) for run in runs if not run.get("ended")}
    ended = tuple(run["run"] for run in runs if run.get("ended"))
    without_process = tuple(run["run"] for run in runs if not (run.get("ended") or run).get("pid"))
    return BootSeen(int(hello["platform_start"]), alive, ended, restored_start, without_process)


def event_from(
    message: Mapping[str, Any], steady_of: Callable[[float], float], *, replayed: bool = False
) -> Event | None:
    """Convert a message from boot to an event, or return None if the loop does not need it."""
    kind, run = message.get("event"), str(message.get("run", ""))
    if replayed and kind not in LASTING:
        return None
    if kind == "started":
        return RunStarted(run, int(message["pid"]), steady_of(float(message["started_at"])))
    if kind == "ready":
        return RunReady(run, "readiness notification received")
    if kind == "status":
        return RunStatus(run, str(message.get("text", "")))
    if kind in ("reloading", "stopping"):
        return RunNotified(run, kind)
    if kind == "extended" and "until_at" in message:  # early versions of boot omit it
        return RunNotified(run, kind, steady_of(float(message["until_at"])))
    if kind == "mainpid":
        return RunNotified(run, kind, int(message["pid"]))
    if kind == "ended":
        return ended(run, message)
    if kind == "watchdog":
        return WatchdogMissed(run, bool(message.get("asked")), int(message.get("misses", 1)))
    if kind == "stop_escalated":
        return StopEscalated(run)
    if kind == "stop_command_failed":
        return StopCommandFailed(run, str(message.get("problem", "")))
    return ShutdownBegan() if kind == "shutdown" else None


def is_accepted(state: State, event: Event) -> bool:
    """Whether the loop accepts an event.

    A readiness notification is ignored if the unit has a probe or log pattern, except at the end of a reload.
    """
    if not isinstance(event, RunReady):
        return True
    name = instance_of(event.run)
    instance = state.instances.get(name)
    spec = state.spec_of(instance) if instance is not None else None
    reloads = instance is not None and instance.status is Status.RELOADING
    return spec is None or spec.ready.kind in {"notify", "fd", "alive"} or reloads


def ended(run: str, message: Mapping[str, Any]) -> RunEnded:
    """Build the event for an exited run, including the reason if its program could not be executed."""
    error, left = str(message.get("error") or ""), int(message.get("survivors_killed") or 0)
    limit, shortage = message.get("memory_limit"), str(message.get("shortage") or "")
    end = Exit(
        code=message.get("code"),
        signal=signal_name(message.get("signal")),
        oom=bool(message.get("oom")),
        known=bool(message.get("known", True)),
        cause="spawn" if error else "resources" if shortage else "exit",
        detail=f"exceeded its limit of {size(limit)}" if limit else error or shortage,
        left=left,
    )
    return RunEnded(run, end, float(message.get("ran_s") or 0.0), left, bool(message.get("lease_is_over")))


def could_not_start(run: str, error: Mapping[str, Any]) -> RunEnded:
    """Build the event for a start that boot refused, or that failed before the request was sent."""
    message = str(error.get("message", "unknown error")).removeprefix(f"cannot start {run}: ")
    hint = str(error.get("hint") or "")
    causes: dict[object, Literal["resources", "records", "spawn"]]
    causes = {"out_of_resources": "resources", "records_gone": "records"}
    cause = causes.get(error.get("code"), "spawn")
    return RunEnded(run, Exit(cause=cause, detail=f"{message} ({hint})" if hint else message))


def signal_name(number: int | str | None) -> str | None:
    """Return the name of a signal, such as `KILL` for 9, or None if there is no signal."""
    if not number or isinstance(number, str):
        return number or None
    return signals.name_of(number)
