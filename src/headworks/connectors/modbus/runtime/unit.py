"""Reads the fields of one Modbus unit in as few requests as the device permits.

A poll is a generator that yields requests, and is sent their registers or thrown their errors. So the blocking
`connection.py` and the asynchronous `host.py` share it.
"""

from __future__ import annotations

from collections.abc import Generator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from headworks.connectors.modbus.fields import (
    ADDRESSES,
    GAP,
    ModbusField,
    Reading,
    ReadRequest,
    decoder_of,
    intended_address,
    plan_requests,
)
from headworks.connectors.modbus.runtime.connection import IllegalAddress, ModbusConnection
from headworks.errors import Refused, Unavailable
from headworks.unit import outbox

_Reads = Generator[ReadRequest, list[int], list[ReadRequest]]


@dataclass
class UnitPoll:
    """`problems` explain missing or suspect readings."""

    readings: dict[str, Reading]
    problems: list[str] = field(default_factory=list)
    responses: int = 0

    @property
    def quality(self) -> str:
        """Bad if any reading is missing."""
        return "bad" if None in self.readings.values() else "good"

    def named_values(self, prefix: str, at: float) -> list[outbox.Reading]:
        """The readings as live values."""
        return [
            (f"{prefix}.{name}", value, at, "bad" if value is None else "good") for name, value in self.readings.items()
        ]


class ModbusUnit:
    """A request that spans unused addresses is split if the device rejects or ignores it."""

    def __init__(self, number: int, fields: Mapping[str, ModbusField], options: Mapping[str, str]) -> None:
        self.number, self.fields = number, fields
        self._decoders = {name: decoder_of(definition) for name, definition in fields.items()}
        self._requests = plan_requests(fields, int(options.get("batch", ADDRESSES)), int(options.get("gap", GAP)))
        self._failed: ReadRequest | None = None  # it had no response in the previous poll

    def poll(self, connection: ModbusConnection) -> UnitPoll:
        """Raises Unavailable."""
        poll, reads = self.begin()
        with connection.session(), suppress(StopIteration):
            request = next(reads)
            while True:
                try:
                    registers = connection.read(self.number, request.table, request.start, request.end - request.start)
                except (Refused, Unavailable) as error:
                    request = reads.throw(error)
                else:
                    request = reads.send(registers)
        return poll

    def begin(self) -> tuple[UnitPoll, Generator[ReadRequest, list[int], None]]:
        """An empty poll, and the generator that fills it."""
        poll = UnitPoll(dict.fromkeys(self.fields))

        def reads() -> Generator[ReadRequest, list[int], None]:
            self._requests = yield from self._read_all(self._requests, poll)

        return poll, reads()

    def _read_all(self, requests: list[ReadRequest], poll: UnitPoll) -> _Reads:
        parts = list[ReadRequest]()
        for request in requests:
            parts += yield from self._read(request, poll)
        return parts

    def _read(self, request: ReadRequest, poll: UnitPoll) -> _Reads:
        """Add the readings to the poll, and return the requests for the next one."""
        try:
            registers = yield from self._registers(request)
        except Refused as error:
            responses = poll.responses
            if isinstance(error, IllegalAddress) and (halves := request.split()):
                parts = yield from self._read_all(halves, poll)
                return parts if poll.responses > responses else [request]  # a sleeping inverter may reject everything
            intended = intended_address(next(iter(request.fields.values())))
            hint = f" (if that is a register number, its address is {intended})" if intended is not None else ""
            poll.problems.append(f"{error.message} for {', '.join(request.fields)}{hint}")
            return [request]
        poll.responses += 1
        for name in request.fields:
            decoder = self._decoders[name]
            own = registers[decoder.start - request.start : decoder.end - request.start]
            try:
                poll.readings[name] = decoder.decode(own)
            except ValueError as error:
                poll.problems.append(f"{name} {error}")
            if code := decoder.undeclared_null(own):
                poll.problems.append(
                    f'{name} is {code}, which often means "no value" (add `null={code}` or `null=none`)'
                )
        return [request]

    def _registers(self, request: ReadRequest) -> Generator[ReadRequest, list[int], list[int]]:
        """After a timeout, probe part of the block to distinguish an outage from a request that the device ignores."""
        runs = plan_requests(request.fields, ADDRESSES, 0) if request == self._failed else []
        if len(runs) > 1:
            with suppress(Refused):
                yield runs[0]
        try:
            registers = yield request
        except Unavailable:
            if len(runs) > 1:
                self._requests = [
                    part
                    for planned in self._requests
                    for part in (
                        _without_gaps(planned) if request.fields.keys() <= planned.fields.keys() else [planned]
                    )
                ]
            self._failed = request
            raise
        self._failed = None if runs else self._failed
        return registers


def _without_gaps(request: ReadRequest) -> list[ReadRequest]:
    return plan_requests(request.fields, ADDRESSES, 0)
