"""Polled devices as a source: one record per device and round, and one live value per field.

All lines are polled at the same time, and their records share a commit. A line that is still busy begins the round
late or skips it, so it delays no other. Read next: `lines.py` and `rounds.py`.
"""

import asyncio
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec

from headworks.connector_api.lists.device_lists import column_types, unpack
from headworks.connector_api.polling.devices import CANNOT_WRITE, PolledDevice
from headworks.connector_api.polling.driver import Driver, WriteRefused
from headworks.errors import Unavailable
from headworks.foundation.durations import duration
from headworks.foundation.sizes import first_few
from headworks.model.records.field_types import TEXT
from headworks.model.signals.device_readings import SourceStatus
from headworks.model.signals.named_values import ValueNaming
from headworks.model.signals.validity import Quality
from headworks.native import event_loop
from headworks.records.doubtful_readings import poll_headers
from headworks.records.typed_records import types_header
from headworks.stage.interface import Preview
from headworks.stage.live_source import Connection
from headworks.stage.missed_input import PollSchedule
from headworks.stage.open_files import raise_file_limit
from headworks.stage.polling.lines import DeviceState, PolledLine, Poller, lines_of
from headworks.stage.polling.preview_table import preview_table
from headworks.stage.polling.rounds import read_round_of
from headworks.stage.route import Route
from headworks.stage.signals.background_source import BackgroundSource
from headworks.stage.signals.named_values import NamedValues
from headworks.streams.log.record_batch import Headers, Record
lazy from headworks.stage.signals.write_attempt import WriteAttempt

GATHER_S = 0.2  # the records of a round wait this long for slower lines
LATE_S = 1.0  # between the batches of those lines
THREADS_MAX = 32  # for name resolution, and for drivers with blocking libraries
STALLED_S = 15.0
PROMPT_S = 2.0  # a round that is due this soon shows the result of a write


class _Output(NamedTuple):
    """The constant parts of a device's records."""

    key: bytes
    headers: Headers


class PolledSource(BackgroundSource):
    """See `BackgroundSource`."""

    _poller: Poller  # while it collects
    has_fixed_fields = True
    named_values: NamedValues
    outage_hint = "check the address and the connection"

    def __init__(self, route: Route, driver: Driver[Any], devices: Sequence[PolledDevice]) -> None:
        super().__init__(route)
        self._driver = driver
        self._read_round = read_round_of(driver)
        self._is_list = bool(route.spec.devices)
        self._has_device_alerts = self._is_list or len(devices) > 1
        self._schedule = PollSchedule(duration(route.source.options.get("every", "1s")))
        self._states = list(map(DeviceState, devices))
        self._lines = lines_of(driver, self._states, self._schedule.every_s)
        headers = _headers_by_device(devices, is_list=self._is_list)
        self._outputs = {state: _output_of(state, headers[state.device.name]) for state in self._states}
        self.units = {row["name"]: row["unit"] for row in unpack(route.spec.tags) if row["unit"]} | self.units
        self._rounds_due: dict[PolledLine, int] = {}  # for each busy line, since its current round began
        self._unexplained: dict[PolledLine, int] = {}  # skipped polls, which need no warning if the line has failed
        self._records: list[Record] = []
        columns = frozenset(name for polled in devices for name in polled.columns if name not in polled.fields)
        self.named_values = NamedValues(ValueNaming(columns))
        self._flush_timer: asyncio.TimerHandle | None = None
        self._has_written = asyncio.Event()

    async def collect(self) -> None:
        _prepare_loop()
        self._rounds_due.clear()
        self._has_written = asyncio.Event()
        self.connection = Connection(time.monotonic())
        self.count_restart_gap(self._schedule.every_s, len(self._states))
        try:
            async with asyncio.TaskGroup() as tasks:
                self._poller = Poller(tasks, self._add, self._end_round)
                await self._poll_forever()
        finally:
            await self._disconnect()

    async def _poll_forever(self) -> None:
        schedule = self._schedule
        try:
            while True:
                self.missed.skipped(schedule.advance() * len(self._states), schedule.every_s)
                if self.is_in_tick:
                    schedule.approach_grid()
                self._begin_round()
                while await self._wait_for_write():
                    self._begin_round()
        finally:
            for line in self._lines:
                line.stop()

    async def _wait_for_write(self) -> bool:
        """Wait until the next round is due, or return True after a write, whose result needs an extra round."""
        left_s = self._schedule.due_at - time.monotonic()
        if left_s > PROMPT_S:
            with suppress(TimeoutError):
                async with asyncio.timeout(left_s - PROMPT_S):
                    await self._has_written.wait()
                self._has_written.clear()
                return True
        await asyncio.sleep(self._schedule.due_at - time.monotonic())
        self._has_written.clear()
        return False

    async def perform_write(self, attempt: WriteAttempt) -> None:
        if not self._driver.can_write:
            raise WriteRefused(CANNOT_WRITE)
        request = attempt.request
        for line in self._lines:
            for state in line.states:
                if state.device.name == request.device and request.field in state.fields:
                    try:
                        await line.write(state, attempt)
                    finally:  # a refusal, too, may have found another value
                        self._has_written.set()
                    return
        raise WriteRefused(f"the stage reads no field `{request.field}` from a device `{request.device}`")

    def status(self) -> SourceStatus:
        return SourceStatus(
            outage=self._stall(),
            is_starting=not all(state.is_tried for state in self._states),
            faults={name: fault for line in self._lines for name, fault in line.faults().items()},
            is_list=self._has_device_alerts,
            is_exhaustive=True,
            device_count=len(self._states),
            every_s=self._schedule.every_s,
            delay_s=self._states[0].device.timeout_s if len(self._lines) < len(self._states) else 0.0,
        )

    def _stall(self) -> str:
        is_stalled = self._schedule.due_at and time.monotonic() > self._schedule.due_at + STALLED_S
        return f"cannot poll {self.address.shown}: a blocking call has stalled all polls" if is_stalled else ""

    def current_warning(self) -> str:
        if stall := self._stall():
            return stall
        outages = {state.device.name: outage for state in self._states if (outage := state.outage)}
        problems = {state.device.name: state.problems for state in self._states if state.reasons}
        if self._is_list:
            dead = [f"{name} ({outage})" for name, outage in outages.items()]
            warnings = [f"cannot poll {len(dead)} of {len(self._states)} devices: {first_few(dead)}"] if dead else []
        else:
            causes = ", ".join(dict.fromkeys(outages.values()))
            warnings = [f"cannot poll {self.address.shown}: {causes}"] if causes else []
        if problems:
            warnings.append(f"bad readings from {first_few([f'{name} ({text})' for name, text in problems.items()])}")
        warning = "; ".join(warnings)
        if self._has_device_alerts:
            self.note_device_warning(warning)
        return warning

    def sample(self) -> Preview:
        """Poll each device once."""
        rows = event_loop.run(self._sample())
        records, self._records = self._records, []
        if self._is_list:
            return Preview(sorted(records), rows)
        if all(line.is_dead for line in self._lines):
            raise Unavailable(self.current_warning(), hint=self.outage_hint)
        return Preview(records, rows, self.current_warning())

    async def preview_rows(self) -> list[list[str]]:
        """The table of a preview. Called after its poll, while the sessions are open."""
        return preview_table(self._driver, self._states)

    async def _sample(self) -> list[list[str]]:
        _prepare_loop()
        try:
            await asyncio.gather(*(line.poll(self._add) for line in self._lines))
            return await self.preview_rows()
        finally:
            await self._disconnect()

    def _begin_round(self) -> None:
        idle = [line for line in self._lines if line not in self._rounds_due]
        for line in self._rounds_due:
            self._rounds_due[line] += 1
        self._flush_after(min(GATHER_S, self._schedule.every_s / 2))
        self._poll(idle)

    def _poll(self, lines: Sequence[PolledLine]) -> None:
        self._rounds_due |= dict.fromkeys(lines, 0)
        self._read_round([line for line in lines if line.begin_round(self._poller, self._schedule.due_at)])

    def _end_round(self, line: PolledLine, skipped: int) -> None:
        """Of the rounds that became due meanwhile, the last one begins late, and the others are skipped."""
        skipped += self._unexplained.pop(line, 0)
        rounds_due = self._rounds_due.pop(line)
        if skipped or rounds_due > 1:
            self._count_skipped(line, skipped + max(0, rounds_due - 1) * len(line.states))
        if rounds_due:
            self._poll([line])
        elif not self._rounds_due and (len(self._lines) == 1 or self._is_gathering()):
            self._flush()

    def _is_gathering(self) -> bool:
        return time.monotonic() < self._schedule.due_at - self._schedule.every_s + GATHER_S

    def _count_skipped(self, line: PolledLine, polls: int) -> None:
        if line.is_in_doubt:
            self._unexplained[line] = polls
            return
        name = line.states[0].device.name
        example = name if len(line.states) == 1 else f"the gateway of {name}"
        is_reported = line.is_down or any(state.outage for state in line.states)  # its timeouts delay the others
        self.missed.skipped(polls, self._schedule.every_s, is_reported=is_reported, example=example)

    def _add(self, state: DeviceState) -> None:
        key, headers = self._outputs[state]
        time_ms, readings = time.time_ns() // 1_000_000, state.readings.values()
        quality: Quality = "good"
        if state.reasons or None in readings:
            invalid = [name for name, reading in state.readings.items() if reading is None]
            suspect = state.reasons.keys() - invalid
            quality = "bad" if invalid else "uncertain"
            headers += poll_headers(quality, invalid, suspect)
        value = msgspec.json.encode({**state.columns, **state.readings, "quality": quality})
        self._records.append(Record(key, value, headers, time_ms))

    def _flush_after(self, delay_s: float) -> None:
        loop = asyncio.get_running_loop()
        if self._flush_timer is not None:
            self._flush_timer.cancel()
        self._flush_timer = loop.call_later(delay_s, self._flush)

    def _flush(self) -> None:
        if self._records:
            self.emit(self._records)
            self.named_values.add_polls(self._records, self._schedule.every_s)
            self._records = []
        if self._rounds_due:
            self._flush_after(LATE_S)
        elif self._flush_timer is not None:
            self._flush_timer.cancel()

    async def _disconnect(self) -> None:
        await asyncio.gather(*(line.session.close() for line in self._lines))


def preview(source: PolledSource, _count: int) -> Preview:
    """One poll."""
    return source.sample()


def _prepare_loop() -> None:
    raise_file_limit()
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(THREADS_MAX))


def _output_of(state: DeviceState, headers: Headers) -> _Output:
    return _Output(state.device.name.encode(), headers)


def _headers_by_device(devices: Sequence[PolledDevice], *, is_list: bool) -> dict[str, Headers]:
    """The devices of a list share their fields, and so their headers."""
    columns = column_types([polled.columns for polled in devices])
    shared: dict[int, Headers] = {}
    for polled in devices:
        if id(polled.fields) not in shared:
            fields = {name: field.field_type for name, field in polled.fields.items()}
            types = columns | fields if is_list else fields | columns  # as earlier releases wrote them
            shared[id(polled.fields)] = types_header(types | {"quality": TEXT})
    return {polled.device.name: shared[id(polled.fields)] for polled in devices}
