"""`hw up --exit-with`: runs the platform until a unit exits, then exits with that unit's status.

Intended for containers and CI. Exits are read from the event history, so a service that restarts immediately is noticed
too. However the wait ends, including by a signal or an error, the platform is shut down gracefully.

Called by `commands/up.py`.
"""

import math
import signal
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple, NoReturn

import click

from headworks.cli.commands.configuration import spec_in
from headworks.cli.commands.down import stop_platform
from headworks.cli.commands.logs import Printer
from headworks.cli.context import CliContext
from headworks.client import Client, name_of
from headworks.client.boot import pid_of
from headworks.client.responses import EventShape, UnitShape
from headworks.client.store_file import stored_units
from headworks.client.waiting import retry_unavailable
from headworks.errors import Error
from headworks.exit_codes import Exit
from headworks.home import Layout, apps_directory
from headworks.host.output.files import instances
from headworks.host.output.follower import Follower
from headworks.host.output.reader import LogQuery, read_logs
from headworks.model.scheduling.triggers import After, Manual, OnStart
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.names import resolve_all, short, short_names, unit_of
from headworks.native.signals import NUMBERS
from headworks.native.terminals import HANGUP_SIGNALS
from headworks.operations.listener import state_phrase

EVENT_POLL_S, UNIT_POLL_S = 0.2, 2.0  # polling intervals for the event history and for unit states
BOOT_PID_WAIT_S = 2.0  # a signal may arrive after boot has started but before it has written its PID
END_EVENTS = ("RunEnded", "RunFailed")  # not RunStopped: `hw restart` must not stop the platform
EVENTS_MAX, LAST_LINES_MAX = 10_000, 10_000
KILLED = 128  # plus the signal number, as in a shell
CHAIN_MAX = 100  # the longest dependency chain that is followed


class ExitWith(NamedTuple):
    """The units whose exit stops the platform. Exits before `since` belong to an earlier start."""

    names: tuple[str, ...]
    any_service: bool
    since: float
    timeout_s: float | None


def check_names(names: Sequence[str], spec: PlatformSpec | None, home: Path) -> None:
    """Raise NotFound for a unit that is neither in `spec` nor in a deployed app.

    If `spec` is None, the last applied configuration is used. Names that only the running platform can resolve, such as
    units on other nodes, are checked after it has started.
    """
    if not names or (home / Layout.NODE_IDENTITY).exists():
        return
    units = [] if spec is None else list(spec.units.values())
    deployed = {path.parent.name for path in Path(apps_directory(home)).glob("*/version")}
    if spec is None or deployed:
        if not (stored := stored_units(home)):
            return
        units += [unit for unit in stored if spec is None or unit.app in deployed]
    resolve_all(names, (name for unit in units for name in unit.instance_names()))


@contextmanager
def stopped_on_failure(cli: CliContext) -> Iterator[None]:
    """Stop the platform if this block ends with an error or a signal, including a hangup (except under `nohup`)."""
    ending = [signum for signum in HANGUP_SIGNALS if signal.getsignal(signum) == signal.SIG_DFL]

    def end(number: int, _: object) -> NoReturn:
        signal.signal(NUMBERS["HUP"], signal.SIG_IGN)  # both the terminal and the shell send it
        raise SystemExit(KILLED + number)

    for signum in ending:
        signal.signal(signum, end)
    try:
        yield
    except BaseException as error:
        until = time.monotonic() + (0 if isinstance(error, Exception) else BOOT_PID_WAIT_S)
        while pid_of(cli.home) is None and time.monotonic() < until:
            time.sleep(EVENT_POLL_S)
        with suppress(Error, OSError):  # report the original error
            if pid_of(cli.home) is not None:
                stop_platform(cli)
        raise


def run_until_end(cli: CliContext, client: Client, condition: ExitWith) -> NoReturn:
    """Follow the output of all units until a selected one exits, then stop the platform.

    Must be called within `stopped_on_failure`.
    """
    with Follower(cli.home, (), LogQuery(since=condition.since)) as follower:
        printer = Printer(cli, client.resolve(), raw=False, times=False)
        code = _wait(cli, client, condition, follower, printer)
        stop_platform(cli)
        printer.print(follower.rest())
    print_unread(cli, printer, condition.since)
    raise click.exceptions.Exit(code)


def print_unread(cli: CliContext, printer: Printer, since: float) -> None:
    """Print the lines that the system process had not read when it exited."""
    last = read_logs(cli.home, instances(cli.home), LogQuery(since=since, tail=LAST_LINES_MAX, unread=True))
    printer.print(line for line in last if line.offset < 0)


def _wait(cli: CliContext, client: Client, condition: ExitWith, follower: Follower, printer: Printer) -> int:
    """Wait for a selected unit to exit, and return the exit status for this command."""
    named, seen = set(client.resolve(*condition.names) if condition.names else ()), set[str]()
    deadline, units_at = time.monotonic() + (math.inf if condition.timeout_s is None else condition.timeout_s), 0.0
    position: dict[str, float] = {"since": condition.since}
    spec = spec_in(retry_unavailable(client, partial(client.config, everything=True)))
    printer.print(follower.past())
    while time.monotonic() < deadline:
        blocker = ""
        if time.monotonic() >= units_at:
            if (response := retry_unavailable(client, client.units_or_none)) is None:
                cli.message(f"{cli.platform} was stopped before the unit exited", "red")
                return Exit.FAILED
            outlook = Outlook(response["units"], spec.units if spec else {}, condition.since)
            for note in () if units_at else outlook.notes(named, any_service=condition.any_service):
                cli.message(note, "yellow")
            blocker = outlook.never_starts(named)
            seen.update(unit["run"] for unit in response["units"] if unit["pid"] and unit["run"])
            units_at = time.monotonic() + UNIT_POLL_S
        page = retry_unavailable(client, partial(client.events, kind=END_EVENTS, limit=EVENTS_MAX, **position))
        position = {"after": page["next"]}
        printer.print(follower.lines())
        for event in page["events"]:
            data = event["data"]
            is_wanted = event["about"] in named or (condition.any_service and data.get("kind") == "service")
            is_ours = data["known"] or data["run"] in seen  # otherwise the run was lost when the machine went down
            if is_wanted and is_ours and not data.get("retried"):
                cli.message(f"{short_names(event['text'])}; stopping everything")
                return exit_code(event)
        if blocker:  # checked after the events, because the unit may have run before it reached this state
            cli.message(blocker, "red")
            return Exit.FAILED
        time.sleep(EVENT_POLL_S)
    cli.message(f"timed out after {condition.timeout_s:g} s; stopping everything", "red")
    return Exit.TIMEOUT


def exit_code(event: EventShape) -> int:
    """The exit status of the run that this event reports; never 0 for a failed run. Pure."""
    code, name = event["data"]["code"], event["data"]["signal"]
    if name and (number := name if name.isdecimal() else NUMBERS.get(name)):
        return KILLED + int(number)
    return int(code or (Exit.FAILED if event["kind"] == "RunFailed" else Exit.OK))


class Outlook:
    """Predicts from their states which instances may still start. Pure.

    Failures before `since` belong to an earlier start of the platform and are ignored.
    """

    def __init__(self, units: Iterable[UnitShape], specs: Mapping[str, UnitSpec], since: float) -> None:
        self._units, self._specs, self._since = {name_of(unit): unit for unit in units}, specs, since
        self._reasons: dict[str, str] = {}
        self._early: dict[str, bool] = {}

    def never_starts(self, named: Collection[str]) -> str:
        """The reason why none of these instances can start; empty while one of them still may."""
        reasons = [(name, self._reason(name, 0)) for name in sorted(named) if name in self._units]
        if not reasons or not all(reason for _, reason in reasons):
            return ""
        return f"{short(reasons[0][0])} cannot start: {short_names(reasons[0][1])}"

    def notes(self, named: Collection[str], *, any_service: bool) -> Iterator[str]:
        """A notice for each awaited exit that requires manual intervention."""
        if any_service and not any(instance["kind"] == "service" for instance in self._units.values()):
            yield "there is no service to wait for; use `--exit-with NAME` to wait for a task"
        for name in sorted(self._units.keys() & named):
            instance, spec = self._units[name], self._specs.get(unit_of(name))
            if instance["kind"] == "service" and instance["wanted"] in ("down", "held"):
                yield f"{short(name)} is stopped; waiting for it to be started and then exit"
            elif (
                spec is not None
                and instance["kind"] == "task"
                and all(isinstance(trigger, Manual) for trigger in spec.triggers)
            ):
                yield (
                    f"{short(name)} does not start automatically; start it with `hw run`, or set `trigger: on-start`"
                )

    def _reason(self, name: str, depth: int) -> str:
        """The reason why an instance cannot start; empty if it may, or already has."""
        if name not in self._reasons:
            self._reasons[name] = ""  # `after` triggers may form a cycle
            if depth < CHAIN_MAX and name in self._units and (spec := self._specs.get(unit_of(name))):
                self._reasons[name] = self._blocking_reason(self._units[name], spec, depth + 1)
        return self._reasons[name]

    def _blocking_reason(self, instance: UnitShape, spec: UnitSpec, depth: int) -> str:
        if instance["found"] == "skipped" and not self._is_early(name_of(instance), depth):
            return str(instance["reason"])
        if instance["found"] in ("waiting", "skipped"):
            return next(filter(None, (self._unmet_reason(*need, depth) for need in spec.depends_on.items())), "")
        if not (instance["found"] == "inactive" or self._is_old(instance)):
            return ""
        reason = ""
        for trigger in spec.triggers:
            if isinstance(trigger, After):
                missed = [self._unmet_reason(*need, depth) for need in trigger.units.items()]
                if not (all(missed) if trigger.any else any(missed)):
                    return ""
                reason = next(filter(None, missed), "")
            elif not isinstance(trigger, Manual):
                return ""
        return reason

    def _unmet_reason(self, unit: str, condition: str, depth: int) -> str:
        """The reason why a unit cannot reach this condition; empty if it may."""
        spec = self._specs.get(unit)
        if spec is None or not all(isinstance(candidate, OnStart | After | Manual) for candidate in spec.triggers):
            return ""
        blocking_state = {"succeeded": "failed", "ready": "failed", "failed": "done"}.get(condition)
        for name in sorted(self._units.keys() & spec.instance_names()):
            candidate = self._units[name]
            if blocking_state and candidate["found"] == blocking_state and not self._is_old(candidate):
                return f"depends on {name} ({condition}), which {state_phrase(blocking_state)} ({candidate['reason']})"
            if reason := self._reason(name, depth):
                return f"depends on {name} ({condition}), which {reason}"
        return ""

    def _is_old(self, instance: UnitShape) -> bool:
        return instance["found"] in ("failed", "done") and instance["since_at"] < self._since

    def _is_early(self, name: str, depth: int) -> bool:
        """Whether an instance is skipped because of an old failure of a task that has yet to run again."""
        if name not in self._early:
            self._early[name] = False
            instance, spec = self._units[name], self._specs.get(unit_of(name))
            if self._is_old(instance):
                self._early[name] = instance["kind"] == "task" and instance["on_start"]
            elif instance["found"] == "skipped" and spec is not None and depth < CHAIN_MAX:
                needed = (self._specs[unit] for unit in spec.depends_on if unit in self._specs)
                names = {dependency for unit in needed for dependency in unit.instance_names()} & self._units.keys()
                self._early[name] = any(self._is_early(dependency, depth + 1) for dependency in names)
        return self._early[name]
