"""Lists the tags of a controller for `hw init --from`. pylogix parses the symbols and the layouts of structures."""

import asyncio
import struct
import time
from collections import deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

from headworks.connector_api.discovery import Discovery, DiscoveryRequest, FoundDevice, FoundPoint
from headworks.connector_api.polling.devices import parse_options, single_device
from headworks.connector_api.polling.driver import Bad, Device, NoConnection
from headworks.connectors.logix.runtime.driver import LogixDriver, LogixSession
from headworks.connectors.logix.runtime.link import LogixLink
from headworks.connectors.logix.tags import ELEMENTARY_TYPES, FLAGS_PER_WORD, SHORT_STRING, parse_point
from headworks.errors import Refused, Unavailable
from headworks.foundation.sizes import first_few
from headworks.native import event_loop
from headworks.stage.polling.line_session import os_error_text

ELEMENTS_MAX = 10  # of each array
VISITS_MAX = 100_000  # of tags, members and elements
BROWSE_TIMEOUTS = 40  # the limit for the whole list, in multiples of the option `timeout`
_STRING_TEMPLATE = 0xFCE
_HIDDEN_MEMBER = "ZZZZZZZZZZ"  # the prefix of the bytes that hold a structure's BOOLs
_BY_HAND = "write the tags into a list, and pass it with --tags"


class _Symbol(NamedTuple):
    name: str
    description: Any  # a `Tag` of the library
    is_element: bool = False


class _BlockingConnection:
    """Replaces the library's connection."""

    def __init__(self, link: LogixLink, runner: asyncio.Runner, limit_s: float) -> None:
        self._link = link
        self._runner = runner
        self._deadline = time.monotonic() + limit_s

    def connect(self) -> tuple[bool, str]:
        return True, "Success"

    def send(self, request: bytes) -> tuple[int, bytes]:
        if time.monotonic() > self._deadline:
            raise OSError("the list of tags takes too long")
        reply, packet = self._runner.run(self._link.send(request))
        return reply.status, packet


def discover(request: DiscoveryRequest) -> Discovery:
    """See `Connector.discover`."""
    driver = LogixDriver()
    options, _ = parse_options(driver, request.address.options)
    device = single_device(driver, request.address, "controller", options)
    with asyncio.Runner(loop_factory=event_loop.new_loop) as runner:
        try:
            session = runner.run(_connect(driver, device))
            try:
                return _browse(session, device, runner, request.points_max)
            finally:
                with suppress(OSError, EOFError):
                    runner.run(session.close())
        except NoConnection as error:
            cause = error.message
        except EOFError:
            cause = "the connection was closed"
        except OSError as error:
            cause = os_error_text(error)
    hint = "check the address and the connection; a slow controller may need a longer `timeout`"
    raise Unavailable(f"cannot browse {request.address.shown}: {cause}", hint=hint)


async def _connect(driver: LogixDriver, device: Device) -> LogixSession:
    async with asyncio.timeout(device.timeout_s):
        return await driver.open(device)


def _browse(session: LogixSession, device: Device, runner: asyncio.Runner, points_max: int) -> Discovery:
    controller = session.link.controller
    controller.conn = _BlockingConnection(session.link, runner, BROWSE_TIMEOUTS * device.timeout_s)
    warnings = []
    try:
        status = controller.GetTagList().Status
    except struct.error, LookupError, ValueError:  # it has stored the symbols before it reads any layout
        status = "the reply is malformed"
        warnings.append("The layouts of some structures could not be read, so their members are omitted.")
    if not controller.TagList and status != "Success":
        raise Refused(f"cannot list the tags of {device.host}: {status.lower()}", hint=_BY_HAND)
    expansion = _Expansion(controller.UDT, packs_flags=not session.link.is_micro800)
    types = expansion.elementary_tags(controller.TagList, points_max)
    points = {name: parse_point(f"{name} {type_name}") for name, type_name in types.items()}
    results = runner.run(session.read(device, points))
    if unreadable := [name for name, result in results.items() if isinstance(result, Bad)]:
        warnings.append(f"Skipped tags that cannot be read: {first_few(unreadable)}.")
    found = [FoundPoint(name, {"address": name, "type": types[name]}) for name in types if name not in unreadable]
    return Discovery([FoundDevice(found)], [*warnings, *expansion.warnings()])


class _Expansion:
    """Replaces structures with their members, and arrays with their first elements."""

    def __init__(self, layouts: Mapping[int, Any], *, packs_flags: bool) -> None:
        self._layouts = layouts
        self._packs_flags = packs_flags
        self._unsupported: list[str] = []
        self._shortened: list[str] = []
        self._stopped_at: int | None = None

    def elementary_tags(self, tags: Iterable[Any], count_max: int) -> dict[str, str]:
        """The type of each name, the least nested first."""
        pending = deque(_Symbol(tag.TagName, tag) for tag in tags if not _is_program(tag.TagName))
        types: dict[str, str] = {}
        visits = 0
        while pending and len(types) < count_max:
            symbol = pending.popleft()
            if type_name := self._elementary_type(symbol):
                types[symbol.name] = type_name
            elif visits < VISITS_MAX:
                parts = self._parts(symbol)
                visits += len(parts)
                pending += parts
        if pending or visits >= VISITS_MAX:
            self._stopped_at = len(types)
        return types

    def warnings(self) -> list[str]:
        sentences = []
        if self._unsupported:
            sentences.append(f"Skipped tags of unsupported types or dimensions: {first_few(self._unsupported)}.")
        if self._shortened:
            sentences.append(f"Listed only the first {ELEMENTS_MAX} elements of {first_few(self._shortened)}.")
        if self._stopped_at is not None:
            sentences.append(f"Stopped after {self._stopped_at} tags. To select others, {_BY_HAND}.")
        return sentences

    def _elementary_type(self, symbol: _Symbol) -> str:
        """Empty for an array, a structure, or a tag that no field can address."""
        tag = symbol.description
        if (tag.Array and not symbol.is_element) or not _is_valid_name(symbol.name):
            return ""
        if tag.Struct:
            return "STRING" if tag.DataTypeValue == _STRING_TEMPLATE else ""
        if tag.SymbolType == SHORT_STRING:
            return "STRING"
        return "BOOL" if self._is_flag_array(tag) else _type_name(tag)

    def _parts(self, symbol: _Symbol) -> list[_Symbol]:
        tag = symbol.description
        is_array = tag.Array and not symbol.is_element
        if _is_valid_name(symbol.name):
            if is_array and tag.Array == 1:  # the library reports only the size of the first dimension
                count = tag.Size * (FLAGS_PER_WORD if self._is_flag_array(tag) else 1)
                if count > ELEMENTS_MAX:
                    self._shortened.append(symbol.name)
                return [_Symbol(f"{symbol.name}[{index}]", tag, True) for index in range(min(count, ELEMENTS_MAX))]
            if not is_array and tag.Struct and tag.DataTypeValue in self._layouts:
                members = self._layouts[tag.DataTypeValue].FieldsByName
                if list(members) != ["LEN", "DATA"]:  # a custom string
                    visible = [name for name in members if not name.startswith(_HIDDEN_MEMBER)]
                    return [_Symbol(f"{symbol.name}.{name}", members[name]) for name in visible]
        self._unsupported.append(symbol.name)
        return []

    def _is_flag_array(self, tag: Any) -> bool:
        return self._packs_flags and not tag.Struct and _type_name(tag) == "DWORD"


def _type_name(tag: Any) -> str:
    return ELEMENTARY_TYPES.get(tag.SymbolType, ("", ""))[0]


def _is_program(name: str) -> bool:
    return name.startswith("Program:") and "." not in name


def _is_valid_name(name: str) -> bool:
    try:
        return parse_point(name).address.name == name
    except ValueError:
        return False
