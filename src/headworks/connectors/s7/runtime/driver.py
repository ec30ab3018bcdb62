"""The S7 driver of the poller. Read next: `link.py` for the protocol, and `s7/request_plan.py`."""

import asyncio
import logging
from collections.abc import Hashable, Mapping, Sequence
from typing import Any

from headworks.connector_api.polling.devices import resolve_stage
from headworks.connector_api.polling.driver import (
    Bad,
    Deadline,
    Device,
    DeviceUnavailable,
    NoConnection,
    Point,
    Result,
    WriteRefused,
    plan_key,
)
from headworks.connectors.s7.declaration import S7
from headworks.connectors.s7.request_plan import ByteRange, plan_requests
from headworks.connectors.s7.runtime.link import ACCESS_DENIED, SUCCESS, S7Link
from headworks.connectors.s7.variables import DATA_BLOCK, S7Variable, parse_point
from headworks.stage.polling.controllers import RUNNING, ControllerDriver
from headworks.stage.polling.source import PolledSource
from headworks.stage.route import Route

_HARDWARE_FAULT, _OUT_OF_RANGE, _NO_SUCH_OBJECT = 0x01, 0x05, 0x0A
_REASONS = {
    _HARDWARE_FAULT: "a hardware fault",
    ACCESS_DENIED: "access denied",
    _OUT_OF_RANGE: "an address out of range",
}
_STOP_REASONS = {
    **dict.fromkeys((1, 2, 3, 4), "a CPU in STOP"),
    **dict.fromkeys((5, 6, 7), "a CPU in STARTUP"),
    **dict.fromkeys((8, 9, 11, 12), RUNNING),  # a redundant CPU also runs while it links up and updates its partner
    10: "a CPU in HOLD",
    13: "a defective CPU",
}


class S7Session:
    """Serves one device, since the rack and the slot belong to the connection."""

    def __init__(self, link: S7Link, encoding: str) -> None:
        self._link = link
        self._encoding = encoding
        self._requests: dict[Hashable, list[list[ByteRange]]] = {}
        self._apart: set[str] = set()  # the fields that would fail their neighbours

    async def read(self, device: Device, points: Mapping[str, Point[S7Variable]]) -> Mapping[str, Result]:
        results: dict[str, Result] = {}
        try:
            async with asyncio.timeout(device.timeout_s if device.options["timeout_per"] == "poll" else None):
                await self._read_into(results, points, plan_key(device, points))
        except TimeoutError:
            if not results or device.options["timeout_per"] != "poll":
                raise
            raise NoConnection(
                f"only {len(results)} of {len(points)} values arrived within {device.timeout_s:g}s; "
                "raise `timeout`, or add timeout_per=response"
            ) from None
        return results

    async def _read_into(
        self, results: dict[str, Result], points: Mapping[str, Point[S7Variable]], key: Hashable
    ) -> None:
        if key not in self._requests:
            variables = {name: point.address for name, point in points.items()}
            self._requests[key] = plan_requests(variables, self._link.pdu_bytes, self._apart)
        for failed in await self._send(self._requests[key], results):
            singles = plan_requests(failed.variables, self._link.pdu_bytes, apart=failed.variables)
            await self._send(singles, results)
            culprits = [name for name in failed.variables if isinstance(results[name], Bad)]
            self._apart.update(culprits or failed.variables)
            self._requests.clear()

    async def write(self, _device: Device, point: Point[S7Variable], value: Any, deadline: Deadline) -> None:
        """The read before it has checked the capacity of a string, so its header is written unchanged."""
        variable = point.address
        code = await self._link.write(variable, variable.encode(value, self._encoding), deadline)
        if code != SUCCESS:
            failure = DeviceUnavailable if code == _HARDWARE_FAULT else WriteRefused
            raise failure(f"the controller responded with {_reason(code, variable)}")

    async def stop_reason(self) -> str | None:
        return _STOP_REASONS.get(await self._link.read_mode())

    async def close(self) -> None:
        await self._link.close()

    async def _send(self, requests: Sequence[Sequence[ByteRange]], results: dict[str, Result]) -> list[ByteRange]:
        """Add to the results. Returns the failed ranges of which some variables may be readable."""
        failed = []
        for request in requests:
            for byte_range, item in zip(request, await self._link.read(request), strict=True):
                if isinstance(item, bytes):
                    for name, variable in byte_range.variables.items():
                        results[name] = variable.decode(item, variable.offset - byte_range.start, self._encoding)
                elif len(byte_range.variables) > 1 and item != _NO_SUCH_OBJECT:
                    failed.append(byte_range)
                else:
                    results.update(dict.fromkeys(byte_range.variables, Bad(_reason(item, byte_range))))
        return failed


def _reason(code: int, item: ByteRange | S7Variable) -> str:
    if item.area == DATA_BLOCK and code == _NO_SUCH_OBJECT:
        return f"no block DB{item.block} in the controller (check its number, and download it)"
    if item.area == DATA_BLOCK and code == _OUT_OF_RANGE:
        return f'an address outside DB{item.block} (check the offset, and turn off "Optimized block access")'
    return _REASONS.get(code, f"the return code {code:#04x}")


class S7Driver(ControllerDriver[S7Variable]):
    """See `ControllerDriver`."""

    default_port = S7.default_port
    options = S7.options
    can_write = S7.can_write

    def __init__(self) -> None:
        super().__init__()
        logging.getLogger("snap7").setLevel(logging.CRITICAL)

    def point(self, address: str, options: Mapping[str, Any]) -> Point[S7Variable]:
        return parse_point(address)

    def line(self, device: Device) -> Hashable:
        return device.host, device.port, device.options["rack"], device.options["slot"]

    async def open(self, device: Device) -> S7Session:
        link = S7Link(device)
        try:
            await link.open()
        except BaseException:
            await link.close()
            raise
        return S7Session(link, device.options["encoding"])


def create_source(route: Route) -> PolledSource:
    """The constructor of S7 sources."""
    driver = S7Driver()
    return PolledSource(route, driver, resolve_stage(driver, route.source, route.spec, route.stage_name).checked())
