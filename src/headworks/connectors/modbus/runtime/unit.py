"""Reads the fields of one Modbus unit in as few requests as the device permits."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache

from headworks.connector_api.polling.driver import Bad, Device, Result
from headworks.connectors.modbus.fields import (
    ADDRESSES,
    FieldDecoder,
    ModbusField,
    ReadRequest,
    decoder_of,
    intended_address,
    plan_requests,
)
from headworks.connectors.modbus.runtime.link import IllegalAddress, ModbusLink
from headworks.errors import Refused, Unavailable

SHARED_PLANS_MAX = 32


@dataclass(slots=True)
class _Poll:
    link: ModbusLink
    device: Device
    may_get_late_response: bool
    results: dict[str, Result] = field(default_factory=dict)
    responses: int = 0

    async def send(self, request: ReadRequest) -> list[int]:
        """Without transaction ids, the first response after a timeout may belong to an earlier request."""
        if self.may_get_late_response:
            self.may_get_late_response = False
            with suppress(Refused):
                await self.send(request)
            await asyncio.sleep(self.link.drain_s)
        return await self.link.read(self.device, request.table, request.start, request.end - request.start)


class ModbusUnit:
    """A request that spans unused addresses is split if the device rejects or ignores it."""

    def __init__(self, fields: Mapping[str, ModbusField], count_max: int, gap_max: int) -> None:
        self._decoders, self._requests = _first_plan(tuple(fields.items()), count_max, gap_max)
        self._failed: ReadRequest | None = None  # it had no response in the previous poll

    async def read(self, link: ModbusLink, device: Device, *, owes_response: bool = False) -> dict[str, Result]:
        """`owes_response`: the unit's last request has failed. Raises DeviceUnavailable or NoConnection."""
        poll = _Poll(link, device, may_get_late_response=owes_response and link.drain_s > 0)
        self._requests = await self._read_all(self._requests, poll)
        return poll.results

    async def _read_all(self, requests: list[ReadRequest], poll: _Poll) -> list[ReadRequest]:
        parts = list[ReadRequest]()
        for request in requests:
            parts += await self._read(request, poll)
        return parts

    async def _read(self, request: ReadRequest, poll: _Poll) -> list[ReadRequest]:
        """Add the results to the poll, and return the requests for the next one."""
        try:
            registers = await self._registers(request, poll)
        except Refused as error:
            responses = poll.responses
            if isinstance(error, IllegalAddress) and (halves := request.split()):
                parts = await self._read_all(halves, poll)
                return parts if poll.responses > responses else [request]  # a sleeping inverter may reject everything
            poll.results.update(dict.fromkeys(request.fields, _rejection(request, error)))
            return [request]
        poll.responses += 1
        for name in request.fields:
            decoder = self._decoders[name]
            first = decoder.start - request.start
            if (register := registers[first]) < decoder.plain_limit:
                poll.results[name] = register
            else:
                poll.results[name] = decoder.decode(registers[first : decoder.end - request.start])
        return [request]

    async def _registers(self, request: ReadRequest, poll: _Poll) -> list[int]:
        """After a timeout, probe part of the block to distinguish an outage from a request that the device ignores."""
        runs = _without_gaps(request) if request == self._failed else []
        if len(runs) > 1:
            with suppress(Refused):
                await poll.send(runs[0])
        try:
            registers = await poll.send(request)
        except Unavailable:
            if len(runs) > 1:
                self._avoid_gaps(request)
            self._failed = request
            raise
        if runs:
            self._failed = None
        return registers

    def _avoid_gaps(self, ignored: ReadRequest) -> None:
        requests = []
        for planned in self._requests:
            requests += _without_gaps(planned) if ignored.fields.keys() <= planned.fields.keys() else [planned]
        self._requests = requests


@lru_cache(maxsize=SHARED_PLANS_MAX)
def _first_plan(
    fields: tuple[tuple[str, ModbusField], ...], count_max: int, gap_max: int
) -> tuple[dict[str, FieldDecoder], list[ReadRequest]]:
    """The devices of a list share these objects, which therefore stay in the CPU's cache. Do not modify them."""
    decoders = {name: decoder_of(definition) for name, definition in fields}
    return decoders, plan_requests(dict(fields), count_max, gap_max)


def _without_gaps(request: ReadRequest) -> list[ReadRequest]:
    return plan_requests(request.fields, ADDRESSES, 0)


def _rejection(request: ReadRequest, error: Refused) -> Bad:
    first = next(iter(request.fields.values()))
    if (intended := intended_address(first)) is None:
        return Bad(error.message)
    return Bad(f"{error.message} at {first.address} (if that is a register number, its address is {intended})")
