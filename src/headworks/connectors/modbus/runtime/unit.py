"""Reads the fields of one Modbus unit in as few requests as the device permits. Pure.

A poll is a generator. It yields each request, and receives its registers or its exception. A float that it yields is a
pause in seconds. Read next: `unit_poll.py`.
"""

from collections.abc import Generator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any

from headworks.connector_api.polling.driver import Bad, Result
from headworks.connectors.modbus.fields import (
    ADDRESSES,
    FieldDecoder,
    ModbusField,
    ReadRequest,
    decoder_of,
    intended_address,
    plan_requests,
)
from headworks.connectors.modbus.runtime.link import IllegalAddress
from headworks.errors import Refused, Unavailable

SHARED_PLANS_MAX = 32
type Steps[T] = Generator[ReadRequest | float, Any, T]


class ModbusUnit:
    """A request that spans unused addresses is split if the device rejects or ignores it."""

    def __init__(self, fields: Mapping[str, ModbusField], count_max: int, gap_max: int) -> None:
        self._decoders, self._requests = _first_plan(tuple(fields.items()), count_max, gap_max)
        self._failed: ReadRequest | None = None  # it had no response in the previous poll
        self._drain_s = 0.0  # until the first request of a poll
        self._responses = 0

    def read(self, drain_s: float = 0.0) -> Steps[dict[str, Result]]:
        """Raises DeviceUnavailable or NoConnection.

        With `drain_s`, the first response may belong to an earlier request. It is discarded, like those in that time.
        """
        results: dict[str, Result] = {}
        self._drain_s = drain_s
        parts: list[ReadRequest] = []
        for request in self._requests:
            parts += yield from self._read(request, results)
        self._requests = parts
        return results

    def _read(self, request: ReadRequest, results: dict[str, Result]) -> Steps[list[ReadRequest]]:
        """Add the results, and return the requests for the next poll."""
        try:
            if self._drain_s or self._failed is not None:
                registers = yield from self._recover(request)
            else:
                registers = yield request
        except Refused as error:
            return (yield from self._read_rejected(request, error, results))
        except Unavailable:
            self._failed = request
            raise
        self._responses += 1
        for name in request.fields:
            decoder = self._decoders[name]
            first = decoder.start - request.start
            if (register := registers[first]) < decoder.plain_limit:
                results[name] = register
            else:
                results[name] = decoder.decode(registers[first : decoder.end - request.start])
        return [request]

    def _read_rejected(
        self, request: ReadRequest, error: Refused, results: dict[str, Result]
    ) -> Steps[list[ReadRequest]]:
        """Like `_read`, after the device has rejected the request."""
        if not (isinstance(error, IllegalAddress) and (halves := request.split())):
            results.update(dict.fromkeys(request.fields, _rejection(request, error)))
            return [request]
        responses = self._responses
        parts: list[ReadRequest] = []
        for half in halves:
            parts += yield from self._read(half, results)
        return parts if self._responses > responses else [request]  # a sleeping inverter may reject everything

    def _recover(self, request: ReadRequest) -> Steps[list[int]]:
        """After a timeout, probe part of the block to distinguish an outage from a request that the device ignores."""
        runs = _without_gaps(request) if request == self._failed else []
        if len(runs) > 1:
            with suppress(Refused):
                yield from self._send(runs[0])
        try:
            registers = yield from self._send(request)
        except Unavailable:
            if len(runs) > 1:
                self._avoid_gaps(request)
            raise
        if runs:
            self._failed = None
        return registers

    def _send(self, request: ReadRequest) -> Steps[list[int]]:
        if drain_s := self._drain_s:
            self._drain_s = 0.0
            with suppress(Refused):
                yield request
            yield float(drain_s)
        registers: list[int] = yield request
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
