"""Polls the devices of one line in turn, and keeps the state of each. Read next: `stage/polling/line_schedule.py`."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from math import inf
from typing import Any, NamedTuple, NoReturn

from headworks.connector_api.polling.devices import PolledDevice
from headworks.connector_api.polling.driver import Bad, DeviceUnavailable, Driver, NoConnection, Point, Result, Suspect
from headworks.connector_api.polling.fields import Reading
from headworks.foundation.addresses import join_host_port
from headworks.foundation.sizes import NAMES_SHOWN_MAX, first_few
from headworks.model.signals.device_readings import DeviceFault
from headworks.stage.polling.line_schedule import TIMER_TOLERANCE, LineSchedule
from headworks.stage.polling.line_session import MISSING, LineSession, SessionField, printable_reason
from headworks.stage.polling.rounds import read_round_of
lazy from headworks.stage.signals.write_attempt import WriteAttempt

# A gateway is blamed without trying its other devices after so many timeouts in a row, and so long without a response.
TIMEOUTS_MAX, SILENT_INTERVALS_MAX = 3, 2


class DeviceState:
    """The outcome of a device's last poll."""

    def __init__(self, polled: PolledDevice) -> None:
        self.device = polled.device
        self.fields = polled.fields
        self.columns = polled.columns
        self.points = {name: field.point for name, field in polled.fields.items()}
        self.readings: dict[str, Reading] = dict.fromkeys(polled.fields)
        self.reasons: dict[str, str] = {}  # for missing or suspect readings, by field
        self.outage = ""  # why the whole poll has failed
        self.is_tried = False

    @property
    def problems(self) -> str:
        """The reasons, each with its fields."""
        fields_by_reason: dict[str, list[str]] = {}
        for name, reason in self.reasons.items():
            fields_by_reason.setdefault(reason, []).append(name)
        problems = [f"{reason} for {first_few(names)}" for reason, names in fields_by_reason.items()]
        if len(problems) > NAMES_SHOWN_MAX:
            problems[NAMES_SHOWN_MAX:] = [f"and {len(problems) - NAMES_SHOWN_MAX} more"]
        return "; ".join(problems)

    def update(self, results: Mapping[str, Result]) -> None:
        """Check and scale a driver's results."""
        try:
            self.readings = {name: field.reading(results.get(name)) for name, field in self.fields.items()}
            self.reasons = {}
        except ValueError:  # also for a result that is not a value
            self._update_with_reasons(results)
        self.outage = ""
        self.is_tried = True

    def _update_with_reasons(self, results: Mapping[str, Result]) -> None:
        readings: dict[str, Reading] = dict.fromkeys(self.fields)
        reasons = {}
        for name, field in self.fields.items():
            result = results.get(name, MISSING)
            if isinstance(result, (Bad, Suspect)):
                reasons[name] = printable_reason(result.reason)
                result = result.value if isinstance(result, Suspect) else None
            if result is not None:
                try:
                    readings[name] = field.reading(result)
                except ValueError as error:
                    reasons[name] = str(error)
        self.readings = readings
        self.reasons = reasons

    def fail(self, cause: str) -> None:
        """Previous values are never repeated."""
        self.readings = dict.fromkeys(self.fields)
        self.reasons = {}
        self.outage = printable_reason(cause)
        self.is_tried = True


class Poller(NamedTuple):
    """The owner of a line's rounds. It must `stop` the line before it leaves the task group."""

    tasks: asyncio.TaskGroup
    report: Callable[[DeviceState], None]  # for each device that was polled or is unavailable
    end_round: Callable[[PolledLine, int], None]  # with the number of the others


class PolledLine:
    """The devices that share a session. It is also the `DeviceRead` of the one whose turn it is."""

    def __init__(self, driver: Driver[Any], states: Sequence[DeviceState], every_s: float) -> None:
        self.states = states
        self.session = LineSession(driver, states[0].device)
        self.device = states[0].device
        self.points: Mapping[str, Point[Any]] = states[0].points
        self._read_round = read_round_of(driver)
        self._poller: Poller | None = None  # during a round
        self._remaining: Iterator[int] = iter(())  # the devices of that round
        self._skipped = 0
        self._index = 0  # of `device`
        self._read_since: float | None = None  # while that is being read
        self._turn = asyncio.Lock()  # for a write; a read takes it only while there are writes
        self._writes = 0
        self._has_turn = False  # the read holds the lock
        self._schedule = LineSchedule(len(states), every_s, states[0].device.timeout_s)
        self._suspects: set[int] = set()  # devices that have failed since the last response on this line
        self._confirmed: set[int] = set()  # devices that have failed while others responded
        self._timeouts = 0  # of working devices since that response
        self._responded_at = time.monotonic()
        self._silent_s_max = SILENT_INTERVALS_MAX * every_s
        self._outage = ""  # why the line itself has failed

    @property
    def is_dead(self) -> bool:
        """Whether no device responds."""
        return all(state.outage for state in self.states)

    @property
    def is_down(self) -> bool:
        """Whether the line itself has failed."""
        return bool(self._outage)

    @property
    def is_in_doubt(self) -> bool:
        """Whether several devices have just timed out, and the next polls will show if the line has failed."""
        return self._timeouts > 1 and not self._outage

    def faults(self) -> dict[str, DeviceFault]:
        """The failed devices by name. One that shares its line is blamed only once another has responded."""
        is_shared = len(self.states) > 1
        if is_shared and (outage := self._outage):
            first = self.states[0].device
            address = join_host_port(first.host, first.port) if first.host else first.path
            fault = DeviceFault(f"gateway {address} is unavailable ({outage})", is_unreachable=True, gateway=address)
            return {state.device.name: fault for state in self.states}
        faults = {}
        for index, state in enumerate(self.states):
            if outage := state.outage:
                is_confirmed = not is_shared or index in self._confirmed
                faults[state.device.name] = DeviceFault(outage, is_unreachable=True, is_confirmed=is_confirmed)
            elif state.reasons:
                faults[state.device.name] = DeviceFault(state.problems)
        return faults

    def begin_round(self, poller: Poller, next_round_at: float) -> bool:
        """Returns True if the caller must pass this line to the driver. Further devices follow by themselves."""
        self._poller = poller
        self._remaining = iter(self._schedule.begin_round(next_round_at))
        self._skipped = 0
        return self._advance(poller)

    def stop(self) -> None:
        """Abandon the round. The session must then be closed."""
        self._poller = None
        self._end_read()

    async def poll(self, report: Callable[[DeviceState], None]) -> None:
        """Run one round of this line alone."""
        has_ended = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            try:
                if self.begin_round(Poller(tasks, report, lambda *_: has_ended.set()), inf):
                    self._read_round([self])
                await has_ended.wait()
            finally:
                self.stop()

    async def write(self, state: DeviceState, attempt: WriteAttempt) -> None:
        """Write to one of the line's devices, as soon as the current poll of a device has ended."""
        name = attempt.request.field
        field = state.fields[name]
        if self._read_since is not None and not self._has_turn:
            self._has_turn = await self._turn.acquire()  # it is free, because this is the only write
        self._writes += 1
        try:
            async with attempt.turn(self._turn):
                device = replace(state.device, timeout_s=self._schedule.timeout_s(time.monotonic()))
                try:
                    await attempt.perform(field, SessionField(self.session, device, name, field.point))
                except asyncio.CancelledError:
                    await self.session.close()
                    raise
        finally:
            self._writes -= 1

    def finish(self, results: Mapping[str, Result] | DeviceUnavailable | NoConnection) -> None:
        if (poller := self._poller) is None:
            return
        try:
            self._note_outcome(results, poller)
            if self._advance(poller):
                self._read_round([self])
        except Exception as error:  # the event loop would only log it, and the line would never be polled again
            poller.tasks.create_task(_raise(error))

    def fail(self, error: Exception) -> None:
        self._finish_after(partial(self.session.fail_read, error))

    def run_in_task(self) -> None:
        self._finish_after(partial(self.session.read, self.device, self.points))

    def _finish_after(self, read: Callable[[], Awaitable[Mapping[str, Result]]]) -> None:
        async def run() -> None:
            try:
                self.finish(await read())
            except (DeviceUnavailable, NoConnection) as error:
                self.finish(error)

        if self._poller is not None:
            self._poller.tasks.create_task(run())

    def _advance(self, poller: Poller) -> bool:
        """Choose the next device, or end the round. Returns whether the driver can read it now."""
        for index in self._remaining:
            now = time.monotonic()
            if self._schedule.is_due(index, now):
                if self._writes:
                    poller.tasks.create_task(self._read_after_writes(index))
                    return False
                self._begin_read(index, now)
                return True
            if self.states[index].outage:
                poller.report(self.states[index])
            else:
                self._skipped += 1
        self._poller = None
        poller.end_round(self, self._skipped)
        return False

    async def _read_after_writes(self, index: int) -> None:
        self._has_turn = await self._turn.acquire()
        self._begin_read(index, time.monotonic())
        self._read_round([self])

    def _begin_read(self, index: int, now: float) -> None:
        state = self.states[index]
        timeout_s = self._schedule.timeout_s(now)
        self.device = (
            state.device if timeout_s == state.device.timeout_s else replace(state.device, timeout_s=timeout_s)
        )
        self.points = state.points
        self._index = index
        self._read_since = now

    def _end_read(self) -> None:
        self._read_since = None
        if self._has_turn:
            self._has_turn = False
            self._turn.release()

    def _note_outcome(self, outcome: Mapping[str, Result] | DeviceUnavailable | NoConnection, poller: Poller) -> None:
        state = self.states[self._index]
        if isinstance(outcome, NoConnection):
            self._schedule.disconnected()
            state.fail(outcome.message)
            self._outage = state.outage
        elif isinstance(outcome, DeviceUnavailable):
            self._note_failure(self._index, outcome.message)
        else:
            self._schedule.responded(self._index, time.monotonic())
            state.update(outcome)
            self._note_response(self._index)
        self._end_read()
        poller.report(state)
        if isinstance(outcome, NoConnection):
            for index in self._remaining:
                self.states[index].fail(self._outage)
                poller.report(self.states[index])

    def _note_failure(self, index: int, cause: str) -> None:
        assert self._read_since is not None
        state = self.states[index]
        now = time.monotonic()
        self._schedule.failed(index, self._read_since, now)
        if state.is_tried and not state.outage and now - self._read_since >= TIMER_TOLERANCE * self.device.timeout_s:
            self._timeouts += 1
        state.fail(cause)
        self._suspects.add(index)
        is_silent = now - self._responded_at > self._silent_s_max
        if self.is_dead or (is_silent and self._timeouts >= TIMEOUTS_MAX):
            self._outage = "no device responds"

    def _note_response(self, index: int) -> None:
        """The line works. Devices that failed during its outage get another chance."""
        if not self._outage:
            self._confirmed |= self._suspects
        self._confirmed.discard(index)
        self._suspects.clear()
        self._timeouts = 0
        self._responded_at = time.monotonic()
        self._outage = ""


async def _raise(error: Exception) -> NoReturn:
    raise error


def lines_of(driver: Driver[Any], states: Sequence[DeviceState], every_s: float) -> list[PolledLine]:
    """Group devices as their driver requires."""
    groups: dict[Hashable, list[DeviceState]] = {}
    for state in states:
        groups.setdefault(driver.line(state.device), []).append(state)
    return [PolledLine(driver, group, every_s) for group in groups.values()]
