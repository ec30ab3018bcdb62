"""Updates from the threads in `feed.py` and `output_reader.py`, and how each changes the view's state."""

import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, cast

from headworks.cli.top.inbox import Inbox
from headworks.cli.top.model import Notice, OutputLine, OutputText, PlatformState
from headworks.client import Answer, name_of
from headworks.client.responses import Problem, Units, UnitShape
from headworks.client.waiting import trouble_of

NEW, OLDER, NEWER, OLDEST = "new", "older", "newer", "oldest"
LINES_MAX = 5000  # output lines kept in memory


@dataclass(frozen=True, slots=True)
class UnitsChanged:
    """Entries of `hw.ps/1`. With `is_all` they are the complete list, limited to this node if `is_own` is set."""

    units: Sequence[UnitShape]
    gone: Sequence[str] = ()
    is_all: bool = False
    is_own: bool = False


@dataclass(frozen=True, slots=True)
class StateUpdate:
    """New values for fields of `PlatformState`."""

    fields: Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class SystemUnavailable:
    """The system process is not responding. `answer` is boot's report, or None if the platform has stopped."""

    answer: Units | None


@dataclass(frozen=True, slots=True)
class OutputRead:
    """A batch of output lines for the selection numbered `turn`.

    `place` is `new` for live output, `older` for lines before those shown, `newer` for skipped lines after them, or
    `oldest` to replace them all. `left` counts the remaining lines in that direction.
    """

    turn: int
    lines: Sequence[OutputLine]
    place: str = NEW
    left: int = 0


@dataclass(frozen=True, slots=True)
class ThreadFailed:
    """A thread raised an exception. The loop re-raises it, so that the terminal is restored before it is printed."""

    error: BaseException


News = UnitsChanged | StateUpdate | SystemUnavailable | OutputRead | Notice | ThreadFailed


def start_thread(inbox: Inbox[News], work: Callable[[], None]) -> None:
    """Run `work` in a daemon thread, and forward its exception to the inbox."""

    def run() -> None:
        try:
            work()
        except BaseException as error:
            inbox.put(ThreadFailed(error))

    threading.Thread(target=run, daemon=True).start()


def platform_after(platform: PlatformState, update: News) -> PlatformState:
    """Apply an update to the platform state."""
    match update:
        case UnitsChanged():
            return replace(platform, units=_units_after(platform.units, update), away="")
        case StateUpdate():
            fields = dict(update.fields)
            if "problems" in fields:
                fields["problems"] = _debounce_problems(platform, fields["problems"])
            return replace(platform, **fields)
        case SystemUnavailable(answer=answer) if answer is not None:
            return _merge_boot_report(platform, answer)
    return platform


def _debounce_problems(platform: PlatformState, new: Answer) -> Answer:
    """The new problems, plus those of crash-looping units that just restarted, so that the list does not flicker."""
    old = {
        problem["instance"]: problem
        for problem in platform.problems.get("problems", ())
        if keeps_failing(platform, problem)
    }
    current = [
        old.pop(problem["instance"], problem) if problem["again_at"] is None else problem for problem in new["problems"]
    ]
    retained = [
        problem for problem in old.values() if problem["instance"] not in {other["instance"] for other in current}
    ]
    return {**new, "problems": [*current, *retained], "count": new["count"] + len(retained)}


def keeps_failing(platform: PlatformState, problem: Problem) -> bool:
    """Whether a service that should be running has failed repeatedly and has not yet been stable since."""
    unit = platform.units.get(problem["instance"])
    return unit is not None and unit.get("wanted") == "up" and (unit.get("failures") or 0) > 1


def _units_after(known: Mapping[str, UnitShape], update: UnitsChanged) -> Mapping[str, UnitShape]:
    changed = {name_of(unit): _with_usage(unit, known.get(name_of(unit))) for unit in update.units}
    if update.is_all:
        return {**{name: unit for name, unit in known.items() if update.is_own and "@" in name}, **changed}
    units = {**known, **changed}
    for name in update.gone:
        units.pop(name, None)
    return units


def _with_usage(unit: UnitShape, old: UnitShape | None) -> UnitShape:
    """Carry over the last usage sample of the same run, since state changes have none."""
    if old is None or unit.get("run") != old.get("run") or unit.get("rss_bytes") is not None:
        return unit
    return {**unit, "cpu_percent": old.get("cpu_percent"), "rss_bytes": old.get("rss_bytes")}


def _merge_boot_report(platform: PlatformState, response: Units) -> PlatformState:
    """Merge boot's report. It lacks the desired state, which therefore keeps its last value."""
    units = dict(platform.units)
    for unit in response["units"]:
        known = {key: value for key, value in unit.items() if value is not None}
        units[name_of(unit)] = cast(UnitShape, {**unit, **units.get(name_of(unit), unit), **known, "pid": unit["pid"]})
    stale_reason = str(response.get("stale") or "not responding")
    return replace(platform, units=units, away=stale_reason, trouble=trouble_of(response))


def output_after(output: OutputText, update: OutputRead, *, is_read: bool) -> OutputText:
    """Add lines to the output buffer.

    `is_read` means that the user has scrolled back, so the view must not move; lines that do not fit are only counted.
    """
    if update.place == OLDER:
        lines = [*update.lines, *output.lines]
        first, excess = output.first - len(update.lines), max(0, len(lines) - LINES_MAX)
        return OutputText(lines[: len(lines) - excess], first, update.left > 0, output.newer + excess)
    if update.place == OLDEST:
        return OutputText(update.lines, newer=update.left)
    if output.is_loading and not output.lines:
        return OutputText(update.lines, has_older=update.left > 0)
    newest = output.lines[-1].offset if output.lines else -1
    fresh = [line for line in update.lines if line.offset < 0 or line.offset > newest]
    if update.place == NEWER:
        return _append_lines(replace(output, newer=update.left, is_loading=False), fresh)
    if is_read and (output.newer or len(output.lines) + len(fresh) > LINES_MAX):
        return replace(output, newer=output.newer + len(fresh))
    return _append_lines(output, fresh)


def _append_lines(output: OutputText, fresh: Sequence[OutputLine]) -> OutputText:
    """Append lines, and drop the oldest beyond `LINES_MAX`."""
    lines = [*output.lines, *fresh]
    excess = max(0, len(lines) - LINES_MAX)
    has_older = output.has_older or (excess > 0 and lines[0].offset >= 0)
    return replace(output, lines=lines[excess:], first=output.first + excess, has_older=has_older)
