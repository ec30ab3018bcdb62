"""An OPC UA subscription as a source: one record per change of a variable, and one live value per variable.

Read next: `subscription.py`, `change_records.py`, `rows.py` for the option `sample`, and `backfill_source.py`.
"""

import asyncio
import time
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from operator import attrgetter

from asyncua.ua.uaerrors import UaStatusCodeError
from msgspec.structs import replace

from headworks.connector_api.lists.device_lists import column_types
from headworks.connector_api.polling.driver import WriteRefused
from headworks.connectors.opcua.runtime.browsing import unlisted_warning, variable_table
from headworks.connectors.opcua.runtime.change_records import ChangeColumns
from headworks.connectors.opcua.runtime.limits import status_of
from headworks.connectors.opcua.runtime.monitored_items import MonitoredItems
from headworks.connectors.opcua.runtime.rows import SampledRow, sampled_rows
from headworks.connectors.opcua.runtime.session import Circumstances, OpcUaSession, connected, stored_value
from headworks.connectors.opcua.runtime.subscription import OpcUaSubscription, Updates
from headworks.connectors.opcua.runtime.variables import Variable, declared_variables, subtree_variables
from headworks.foundation.durations import duration
from headworks.foundation.sizes import first_few
from headworks.model.records.field_types import FLOAT64, TEXT, FieldType
from headworks.model.signals.device_readings import DeviceFault, SourceStatus
from headworks.model.signals.named_values import ValueNaming
from headworks.native import event_loop
from headworks.records.typed_records import types_header
from headworks.stage.interface import Preview
from headworks.stage.live_source import Connection
from headworks.stage.missed_input import Cause, PollSchedule
from headworks.stage.route import Route
from headworks.stage.signals.background_source import BackgroundSource
from headworks.stage.signals.clock_offsets import ClockOffsets
from headworks.stage.signals.device_time import ARRIVAL_TYPES, SKEW_MS_MAX
from headworks.stage.signals.named_values import NamedValues
from headworks.stage.signals.sender_clock import JITTER_MS_MAX, SenderClock
from headworks.streams.log.record_batch import Record
from headworks.unit.outbox import ReadingColumns
lazy from headworks.connectors.opcua.runtime.writing import write_variable
lazy from headworks.stage.signals.write_attempt import WriteAttempt

_TYPES = {"value": FLOAT64, "text": TEXT, "quality": TEXT, "status": TEXT, "source_time": FieldType("timestamptz")}


class OpcUaSource(BackgroundSource):
    """See `BackgroundSource`."""

    contents = "changes"
    named_values: NamedValues
    recovery_message = "the subscription has recovered"

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._spec = route.spec
        self._prefix = route.source.options.get("name") or route.stage_name
        self._sample_s = duration(route.source.options.get("sample", "0s"))
        self.has_fixed_fields = not self._sample_s  # a row changes with its subtree
        self.named_values = NamedValues(ValueNaming(prefix=self._prefix))
        self.named_values.are_in_records = not (self._sample_s or "backfill" in route.source.options)
        variables = declared_variables(route.spec)
        self._subscription = OpcUaSubscription(
            self.address,
            variables,
            self.missed,
            on_updates=self._on_updates,
            on_time=None if self._sample_s else self._on_server_time,
            on_connection=self._on_connection,
        )
        self._server_clock, self._server_offset_ms = SenderClock(), 0
        self._server_warning = ClockOffsets(0.0)
        self._delay_s = self._subscription.delay_s
        self._source_clocks = ClockOffsets(self._delay_s)  # a gateway passes on the times of its devices
        self._headers = types_header(_TYPES | ARRIVAL_TYPES | column_types([item.columns for item in variables]))
        if self._sample_s:  # otherwise each record has its unit
            self.units = {item.name: unit for item in variables if (unit := item.columns.get("unit"))} | self.units
        self._clock_problems: dict[str, str] = {}  # by variable
        self._started_at = 0.0
        self._write_turn = asyncio.Lock()
        self._read_variables = list[Variable]()  # the subscription's list, once each variable has had a reading
        self._is_list = bool(route.spec.tags) or "subtree" in route.source.options

    async def collect(self) -> None:
        self._started_at = time.time()
        if self._sample_s:
            await asyncio.gather(self._subscription.run(), self._sample_rows())
        else:
            await self._subscription.run()

    async def perform_write(self, attempt: WriteAttempt) -> None:
        """The field is the full name of a variable, so the request's device is not needed."""
        name = attempt.request.field
        node_id = next((variable.node_id for variable in self._subscription.variables if variable.name == name), None)
        if node_id is None:
            raise WriteRefused(f"the stage reads no variable `{name}`")
        async with attempt.turn(self._write_turn):
            if (session := self._subscription.connected_session) is None:
                raise WriteRefused(f"the stage is not connected to {self.address.shown}")
            await write_variable(session, node_id, attempt)

    async def _sample_rows(self) -> None:
        """The first sample waits for the initial values."""
        subscription, schedule = self._subscription, PollSchedule(self._sample_s)
        while not (subscription.variables and all(variable.circumstances for variable in subscription.variables)):
            await asyncio.sleep(0.05)
        variables, rows = list[Variable](), list[SampledRow]()
        while True:
            if variables is not subscription.variables:
                variables = subscription.variables
                rows = sampled_rows(variables, self._prefix)
            self.count_restart_gap(self._sample_s, len(rows))
            self.missed.skipped(schedule.advance() * len(rows), self._sample_s)
            now_ms = time.time_ns() // 1_000_000
            self.emit([record for row in rows if (record := row.record(now_ms))])
            await asyncio.sleep(schedule.due_at - time.monotonic())

    def _on_connection(self, connection: Connection) -> None:
        """Samples cannot be taken afterwards."""
        is_sampled_late = self._sample_s and connection.recovery == "history"
        self.connection = connection._replace(recovery="values") if is_sampled_late else connection

    def _on_updates(self, updates: Updates, age_s: float) -> None:
        changes = ChangeColumns(updates, time.time_ns() // 1_000_000 - int(age_s * 1000), self._correction_ms)
        self._note_types(changes)
        if not self._sample_s:
            self._store(changes)
        self.named_values.add(partial(self._named_readings, changes))

    def _note_types(self, changes: ChangeColumns) -> None:
        """Report the variables whose type a record does not show."""
        if {bool, int}.isdisjoint(map(type, changes.values)):
            return
        naming = self.named_values.naming
        readings = list(zip(map(attrgetter("name"), changes.variables), changes.values, strict=True))
        booleans = {name for name, value in readings if type(value) is bool}
        integers = {name for name, value in readings if type(value) is int and type(stored_value(value)) is str}
        if not (booleans <= naming.booleans and integers <= naming.integers):
            booleans |= naming.booleans
            integers |= naming.integers
            self.named_values.naming = replace(naming, booleans=frozenset(booleans), integers=frozenset(integers))

    def _named_readings(self, changes: ChangeColumns) -> ReadingColumns:
        names = self._value_names(changes.variables)
        times = [changes.arrival_ms / 1000] * len(names)
        return ReadingColumns(names, list(changes.values), times, changes.of_scans("quality"))

    def _store(self, changes: ChangeColumns) -> None:
        if self._delay_s != self._subscription.delay_s:
            self._delay_s = self._subscription.delay_s
            self._source_clocks = ClockOffsets(self._delay_s)
        if overflows := changes.of_scans("follows_overflow").count(True):
            self.lose(Cause.OVERFLOWS, overflows, "a queue of the server overflowed")
        if self.previous_run_at and not all(changes.updates.are_changes):
            self._count_missed(changes.updates)
        self.emit(self._records(changes))

    def _value_names(self, variables: list[Variable]) -> list[str]:
        if not all(names := list(map(attrgetter("value_name"), variables))):
            for variable in variables:
                variable.value_name = f"{self._prefix}.{variable.name}"
            return [variable.value_name for variable in variables]
        return names

    @property
    def _correction_ms(self) -> int:
        """Added to source times. Many servers update their current time only once a second, or less often."""
        return self._server_offset_ms if abs(self._server_offset_ms) > SKEW_MS_MAX else 0

    def _on_server_time(self, server_time: datetime, *, is_first: bool = False) -> None:
        """A correction changes only with the clock, so that jitter cannot reorder changes."""
        server_ms, now_ms = round(server_time.timestamp() * 1000), time.time_ns() // 1_000_000
        self._server_clock.observe(server_ms, now_ms, is_birth=is_first)
        self._server_warning.observe(self.address.shown, server_ms, now_ms)
        offset_ms = self._server_clock.translate(0)
        if abs(offset_ms - self._server_offset_ms) > JITTER_MS_MAX:  # earlier changes say nothing about the new clock
            self._source_clocks.clear()
            self._clock_problems.clear()
        elif self._correction_ms:
            return
        self._server_offset_ms = offset_ms

    def _count_missed(self, updates: Updates) -> None:
        """A first value that is newer than the previous run shows that the variable has changed in between."""
        for variable, _, (_, source_time, _), is_change in zip(*updates, strict=True):
            if not (is_change or variable.is_compared) and source_time:
                variable.is_compared = True
                if source_time.timestamp() > self.previous_run_at:
                    self.missed.restarted(1, self._started_at - self.previous_run_at - self.interval_s)

    def _records(self, changes: ChangeColumns) -> Sequence[Record]:
        return changes.frame(self._headers, self._delay_s, self._check_clocks(changes))

    def _check_clocks(self, changes: ChangeColumns) -> list[int]:
        """The indexes of the changes that keep a wrong clock's time. While all are right, no variable is looked at."""
        clocks, arrival_ms = self._source_clocks, changes.arrival_ms
        has_news = self._clock_problems or any(
            scan.clock_problem or (scan.device_ms is not None and clocks.is_news(scan.device_ms, arrival_ms))
            for scan in changes.distinct_scans
        )
        if not has_news:
            return []
        doubtful = list[int]()
        for index, (variable, scan) in enumerate(zip(changes.variables, changes.scans, strict=True)):
            is_wrong = scan.device_ms is not None and clocks.observe(variable.name, scan.device_ms, arrival_ms)
            if is_wrong and not scan.clock_problem:
                doubtful.append(index)
            if scan.clock_problem:
                self._clock_problems[variable.name] = scan.clock_problem
            else:
                self._clock_problems.pop(variable.name, None)
        return doubtful

    @property
    def advice(self) -> str:
        return self._subscription.revisions.advice

    def status(self) -> SourceStatus:
        subscription = self._subscription
        outage = subscription.problem
        by_device = dict[str, list[str]]()
        for variable, text in () if outage else self._bad_variables():
            if not _awaits_value(variable):
                by_device.setdefault(variable.device or variable.name, []).append(text)
        return SourceStatus(
            outage=outage,
            faults={key: DeviceFault(f"no value for {first_few(texts)}") for key, texts in by_device.items()},
            is_list=self._is_list,
            is_exhaustive=True,
            is_starting=self._is_starting(),
            reports_changes=not self._sample_s,
            every_s=self._sample_s,
        )

    def _is_starting(self) -> bool:
        variables = self._subscription.variables
        if variables is not self._read_variables:
            if not variables or any(map(_awaits_value, variables)):
                return True
            self._read_variables = variables
        return any(map(_awaits_value, self._subscription.bad_variables))

    def _bad_variables(self) -> list[tuple[Variable, str]]:
        """The variables without a value, each with its name and status."""
        return [
            (variable, f"{variable.name} ({latest.status})")
            for variable in self._subscription.bad_variables
            if (latest := variable.circumstances) and latest.quality == "bad"
        ]

    def current_warning(self) -> str:
        subscription, warnings = self._subscription, []
        if subscription.problem:
            return subscription.problem
        if not (subscription.variables or "subtree" in self.address.options):
            warnings.append("the stage has no `fields`; `hw stage try` lists the server's variables")
        if bad := [text for _, text in self._bad_variables()]:
            warnings.append(f"bad readings from {self.address.shown}: {first_few(bad)}")
            if self._is_list:
                self.note_device_warning(warnings[-1])
        warnings += filter(None, (unlisted_warning(subscription.unlisted), subscription.revisions.warning))
        if clock_problems := self._clock_problems.copy():
            name, reason = min(clock_problems.items())
            warnings.append(
                f"the source timestamp of {name} is {reason}, so the arrival time is used; set the server's clock"
            )
        if offset := str(self._server_warning) or str(self._source_clocks):
            warnings.append(offset)
        return "; ".join(warnings)

    async def read_once(self) -> Preview:
        """The current values. Without variables, or with the option `browse`, also a table of the server's."""
        address, variables = self.address, declared_variables(self._spec)
        rows, warnings = list[list[str]](), list[str]()
        async with connected(address) as session:
            if "browse" in address.options or not (variables or "subtree" in address.options):
                rows, warnings = await variable_table(session)
            if "subtree" in address.options:
                variables, unlisted = await subtree_variables(session)
                warnings.append(unlisted_warning(unlisted))
            readings = await session.read(await session.nodes_of([item.node_id for item in variables]))
            warnings += await _try_subscribing(session, variables)
        now_ms, updates = time.time_ns() // 1_000_000, Updates(variables, [], [], [False] * len(variables))
        for variable, reading in zip(variables, readings, strict=True):
            variable.value, variable.circumstances = reading.value, Circumstances.of(reading)
            updates.values.append(variable.value)
            updates.circumstances.append(variable.circumstances)
        records = self._records(ChangeColumns(updates, now_ms)) if variables else []
        if self._sample_s:
            records = [record for row in sampled_rows(variables, self._prefix) if (record := row.record(now_ms))]
        return Preview(list(records), rows, "; ".join(filter(None, warnings)))


def _awaits_value(variable: Variable) -> bool:
    """Whether the current session has yet to deliver the variable's first value."""
    latest = variable.circumstances
    return latest is None or (variable.is_initial and latest.status == "BadNotConnected")


async def _try_subscribing(session: OpcUaSession, variables: list[Variable]) -> list[str]:
    """The server's rejections and revisions, which only a real subscription reveals."""
    items = MonitoredItems(session)
    try:
        rejected = [f"{variable.name} ({status})" for variable, status in await items.add(variables)]
    except UaStatusCodeError as error:
        rejected = [f"any variable ({status_of(error).name})"]
    warnings = [f"cannot subscribe to {first_few(rejected)}"] if rejected else []
    if any("(BadTooMany" in entry for entry in rejected):
        warnings.append("a running stage also counts against the server's limits")
    return [*warnings, *items.revisions()]


def preview(source: OpcUaSource, _count: int) -> Preview:
    """See `OpcUaSource.read_once`."""
    return event_loop.run(source.read_once())
