"""Polls the devices of one line in turn, and keeps the state of each. Read next: `stage/polling/line_schedule.py`."""

import asyncio
import time
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace
from math import inf
from typing import Any

from headworks.connector_api.polling.devices import PolledDevice
from headworks.connector_api.polling.driver import Bad, DeviceUnavailable, Driver, NoConnection, Result, Suspect
from headworks.connector_api.polling.fields import Reading
from headworks.foundation.addresses import join_host_port
from headworks.foundation.sizes import NAMES_SHOWN_MAX, first_few
from headworks.model.signals.device_readings import DeviceFault
from headworks.stage.polling.line_schedule import TIMER_TOLERANCE, LineSchedule
from headworks.stage.polling.line_session import MISSING, LineSession, SessionField, printable_reason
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


class PolledLine:
    """The devices that share a session."""

    def __init__(self, driver: Driver[Any], states: Sequence[DeviceState], every_s: float) -> None:
        self.states = states
        self.session = LineSession(driver, states[0].device)
        self._turn = asyncio.Lock()  # for a poll of one device, or for a write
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

    async def poll(self, report: Callable[[DeviceState], None], next_round_at: float = inf) -> int:
        """Run one round, and report each device that was polled or is unavailable. Returns the number of the others."""
        unreachable = ""
        skipped = 0
        for index in self._schedule.begin_round(next_round_at):
            state = self.states[index]
            if unreachable:
                state.fail(unreachable)
            elif self._schedule.is_due(index, time.monotonic()):
                await self._turn.acquire()
                try:
                    await self._poll_device(index, time.monotonic())
                except NoConnection as error:
                    self._schedule.disconnected()
                    state.fail(error.message)
                    unreachable = self._outage = state.outage
                finally:
                    self._turn.release()
            elif not state.outage:
                skipped += 1
                continue
            report(state)
        return skipped

    async def write(self, state: DeviceState, attempt: WriteAttempt) -> None:
        """Write to one of the line's devices, as soon as the current poll of a device has ended."""
        name = attempt.request.field
        field = state.fields[name]
        async with attempt.turn(self._turn):
            device = replace(state.device, timeout_s=self._schedule.timeout_s(time.monotonic()))
            try:
                await attempt.perform(field, SessionField(self.session, device, name, field.point))
            except asyncio.CancelledError:
                await self.session.close()
                raise

    async def _poll_device(self, index: int, now: float) -> None:
        state = self.states[index]
        device = state.device
        if (timeout_s := self._schedule.timeout_s(now)) != device.timeout_s:
            device = replace(device, timeout_s=timeout_s)
        try:
            results = await self.session.read(device, state.points)
        except DeviceUnavailable as error:
            self._schedule.failed(index, now, time.monotonic())
            if state.is_tried and not state.outage and time.monotonic() - now >= TIMER_TOLERANCE * timeout_s:
                self._timeouts += 1
            state.fail(error.message)
            self._suspects.add(index)
            is_silent = time.monotonic() - self._responded_at > self._silent_s_max
            if self.is_dead or (is_silent and self._timeouts >= TIMEOUTS_MAX):
                self._outage = "no device responds"
        else:
            self._schedule.responded(index, time.monotonic())
            state.update(results)
            self._note_response(index)

    def _note_response(self, index: int) -> None:
        """The line works. Devices that failed during its outage get another chance."""
        if not self._outage:
            self._confirmed |= self._suspects
        self._confirmed.discard(index)
        self._suspects.clear()
        self._timeouts = 0
        self._responded_at = time.monotonic()
        self._outage = ""


def lines_of(driver: Driver[Any], states: Sequence[DeviceState], every_s: float) -> list[PolledLine]:
    """Group devices as their driver requires."""
    groups: dict[Hashable, list[DeviceState]] = {}
    for state in states:
        groups.setdefault(driver.line(state.device), []).append(state)
    return [PolledLine(driver, group, every_s) for group in groups.values()]
