"""Fallback responses for when the system process is unavailable, from boot or, failing that, from the home's files.

They have the API's format, plus the reason in the field `stale`. `wanted` is null, because only the system process has
the desired state. The actual state comes from boot, or from the PID files in the instance directories.
"""

from pathlib import Path
from typing import Any

from headworks.client.boot import connect_to_boot, pid_of
from headworks.client.find_home import not_running, shown_name
from headworks.errors import Error, Unavailable
from headworks.home import Layout
from headworks.host.processes import running_pid
from headworks.host.rule_runs import with_rule_runs
from headworks.names import app_of, instance_of, number_of, run_number, unit_of, without_app
from headworks.native import IS_LINUX
from headworks.native.signals import name_of

BOOT_STATES = {"running": "unknown", "ended": "inactive"}  # boot's states → ours; all others mean "stopping"
HELD = "system_held"  # error code while a command holds the system process down


def unavailable_reason(home: Path, error: Unavailable) -> tuple[Unavailable, bool]:
    """Diagnose why the system process did not respond, and whether waiting can help. Only boot can restart it."""
    if pid_of(home) is None:
        was_down = "unsent" in error.detail  # otherwise it exited while responding
        return _orphaned_units_error(home) or (not_running(home) if was_down else error), False
    try:
        with connect_to_boot(home, timeout_s=2.0) as boot:
            state = boot.call("hello")["system"]["state"]
    except Error:
        hint = "units keep running; run `hw doctor` to diagnose the problem"
        return Unavailable(
            "cannot reach the platform: neither the system process nor the boot process is responding", hint=hint
        ), True
    if state == "held":
        hint = "start it with `hw debug system release`; units keep running"
        return Unavailable("cannot reach the platform: its system process is on hold", hint=hint, code=HELD), False
    if state == "up" and "unsent" not in error.detail:
        return error, True  # it is busy, or exited while responding
    hint = "units keep running while the boot process retries; run `hw doctor` to diagnose the problem"
    reason = Unavailable("cannot reach the platform: its system process is starting", hint=hint)
    reason.detail["soon"] = state == "starting"  # otherwise boot is backing off
    return reason, True


def _orphaned_units_error(home: Path) -> Unavailable | None:
    """The error for units that outlived both boot and the system process, or None if there are none."""
    count = (
        0
        if pid_of(home, "system")
        else sum(running_pid(directory / "pid") is not None for directory in _instance_directories(home))
    )
    if not count:
        return None
    is_single = count == 1
    text = f"the boot process was killed; {count} {'unit is' if is_single else 'units are'} still running"
    them = "it" if is_single else "them"
    hint = f"run `hw up` to {'adopt' if IS_LINUX else 'restart'} {them}, or `hw down` to stop {them}"
    return Unavailable(f"cannot reach the platform: {text}", hint=hint)


def reason_of(error: Unavailable) -> str:
    """The value of the `stale` field: the error's message and hint."""
    return f"{error.message}; {error.hint}" if error.hint else str(error.message)


def units(home: Path, reason: str) -> dict[str, Any]:
    """`hw.ps/1` without the system process. Raises Unavailable if no part of the platform is running."""
    runs = _runs(home)
    if runs is None:
        entries = [_entry_from_directory(directory) for directory in _instance_directories(home)]
        if pid_of(home) is None and not any(entry["pid"] for entry in entries):  # otherwise boot is merely busy
            raise not_running(home)
    else:
        entries = [entry_of(run) for run in _latest_runs(runs).values()]
    entries.sort(key=lambda entry: (entry["app"], entry["name"], entry["instance"] or 0))
    return {"schema": "hw.ps/1", "platform": shown_name(home), "stale": reason, "units": entries}


def platform(home: Path, reason: str) -> dict[str, Any]:
    """`hw.status/1` without the system process."""
    listing = units(home, reason)
    counts: dict[str, int] = {}
    for entry in listing["units"]:
        counts[entry["found"]] = counts.get(entry["found"], 0) + 1
    boot = pid_of(home)
    return {
        "schema": "hw.status/1", "platform": shown_name(home), "home": str(home), "stale": reason, "system_pid": None,
        "boot": {"pid": boot, "ok": boot is not None}, "counts": counts, "unmet": None,
    }  # fmt: skip


def _runs(home: Path) -> list[dict[str, Any]] | None:
    try:
        with connect_to_boot(home, timeout_s=5.0) as boot:
            runs = with_rule_runs(home, boot.call("list")["runs"])
            return [run for run in runs if run["run"][0] != "@" and run.get("kind") != "system"]
    except Error:
        return None


def _latest_runs(runs: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    newest: dict[str, dict[str, Any]] = {}
    for run in runs:
        last = newest.get(instance_of(run["run"]))
        if last is None or run_number(run["run"]) > run_number(last["run"]):
            newest[instance_of(run["run"])] = run
    return newest


def entry_of(run: dict[str, Any]) -> dict[str, Any]:
    """Convert a run from boot's list to a `hw.ps/1` entry."""
    state, ended = run.get("state", ""), run.get("ended")
    actual = "ready" if run.get("ready") and state == "running" else BOOT_STATES.get(state, "stopping")
    entry = _default_entry(instance_of(run["run"]))
    entry.update(
        found=actual,
        run=run["run"],
        kind=run.get("kind"),
        ready=actual == "ready",
        started_at=run.get("started_at") or None,  # missing if the run was never recorded
    )
    if ended:
        entry["exit"] = {name: ended.get(name) for name in ("code", "signal", "oom", "known")}
        entry["exit"]["signal"] = _signal_name(ended.get("signal"))
    else:
        entry["pid"] = run.get("pid")
        entry["reason"] = "running; health is unknown without the system process" if actual == "unknown" else ""
    return entry


def _signal_name(number: int | None) -> str | None:
    """The signal's name as the system process reports it, such as `TERM` for 15."""
    return None if number is None else name_of(number)


def _entry_from_directory(directory: Path) -> dict[str, Any]:
    app, unit, number = directory.parts[-3:]
    pid = running_pid(directory / "pid")
    entry = _default_entry(f"{app}/{unit}" + ("" if number == "0" else f".{number}"))
    entry.update(
        pid=pid, found="unknown" if pid else "inactive", reason="the boot process is also unavailable" if pid else ""
    )
    return entry


def _instance_directories(home: Path) -> list[Path]:
    return [directory for directory in (home / Layout.UNITS).glob("*/*/*") if directory.name.isdigit()]


def _default_entry(instance: str) -> dict[str, Any]:
    unit = unit_of(instance)
    return {
        "app": app_of(unit), "name": without_app(unit), "instance": number_of(instance), "kind": None,
        "wanted": None, "found": "unknown", "run": None, "pid": None, "ready": False, "restarts": None, "started_at":
        None, "version": None, "exit": None, "reason": "",
    }  # fmt: skip
