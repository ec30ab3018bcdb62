"""Reads the fields of one Modbus unit in as few requests as the device permits."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field

from headworks.connectors.modbus_fields import (
    ADDRESSES,
    GAP,
    ModbusField,
    Reading,
    ReadRequest,
    intended_address,
    plan_requests,
)
from headworks.errors import Refused, Unavailable
from headworks.stage.devices.modbus_connection import IllegalAddress, ModbusConnection


@dataclass
class UnitPoll:
    """`problems` explain missing or suspect readings."""

    readings: dict[str, Reading]
    problems: list[str] = field(default_factory=list)
    responses: int = 0


class ModbusUnit:
    """A request that spans unused addresses is split if the device rejects or ignores it."""

    def __init__(
        self, connection: ModbusConnection, number: int, fields: Mapping[str, ModbusField], options: Mapping[str, str]
    ) -> None:
        self._connection, self.number, self.fields = connection, number, fields
        self._requests = plan_requests(fields, int(options.get("batch", ADDRESSES)), int(options.get("gap", GAP)))
        self._failed: ReadRequest | None = None  # it had no response in the previous poll

    def poll(self) -> UnitPoll:
        """Raises Unavailable."""
        poll = UnitPoll(dict.fromkeys(self.fields))
        with self._connection.session():
            self._requests = [part for request in self._requests for part in self._read(request, poll)]
        return poll

    def _read(self, request: ReadRequest, poll: UnitPoll) -> list[ReadRequest]:
        """Add the readings to the poll, and return the requests for the next one."""
        try:
            registers = self._registers(request)
        except Refused as error:
            responses = poll.responses
            if isinstance(error, IllegalAddress) and (halves := request.split()):
                parts = [part for half in halves for part in self._read(half, poll)]
                return parts if poll.responses > responses else [request]  # a sleeping inverter may reject everything
            intended = intended_address(next(iter(request.fields.values())))
            hint = f" (if that is a register number, its address is {intended})" if intended is not None else ""
            poll.problems.append(f"{error.message} for {', '.join(request.fields)}{hint}")
            return [request]
        poll.responses += 1
        for name, definition in request.fields.items():
            own = registers[definition.span[0] - request.start : definition.span[1] - request.start]
            try:
                poll.readings[name] = definition.decode(own)
            except ValueError as error:
                poll.problems.append(f"{name} {error}")
            if code := definition.undeclared_null(own):
                poll.problems.append(
                    f'{name} is {code}, which often means "no value" (add `null={code}` or `null=none`)'
                )
        return [request]

    def _registers(self, request: ReadRequest) -> list[int]:
        """After a timeout, probe part of the block to distinguish an outage from a request that the device ignores."""
        runs = plan_requests(request.fields, ADDRESSES, 0) if request == self._failed else []
        if len(runs) > 1:
            with suppress(Refused):
                self._connection.read(self.number, request.table, runs[0].start, runs[0].end - runs[0].start)
        try:
            registers = self._connection.read(self.number, request.table, request.start, request.end - request.start)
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
