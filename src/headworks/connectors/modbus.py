"""A Modbus device as a source. Implemented in `stage/modbus.py`; `modbus_fields.py` parses the register map."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from functools import partial
from urllib.parse import unquote

from headworks.connectors.declaration import (
    COMMIT_INTERVAL_S,
    Connector,
    FieldProblem,
    Problem,
    Scheme,
    interval,
    split_path,
)
from headworks.connectors.modbus_fields import FIELDS_MAX, ORDERS, intended_address, parse_field
from headworks.connectors.servers import server_problem
from headworks.durations import duration
from headworks.model.stages import Address

_FORMS = "modbus://HOST:502/UNIT or modbus:/dev/ttyUSB0?unit=1"


def is_serial(address: Address) -> bool:
    """Whether the address is the path of a serial port."""
    return address.place.startswith("/")


def _parse(text: str, declared: Collection[str]) -> Address:
    location, options = split_path(text, declared, "`modbus:`")
    if match := re.fullmatch(r"(?://)?(/[^/].*)", location):
        return Address("modbus", unquote(match[1]), "", options)
    if match := re.fullmatch(r"//[^/@#]+(?:/([^/]*))?", location):
        return Address("modbus", f"modbus:{location}", "", options, match[1] or "")
    raise ValueError(f"invalid Modbus address; write {_FORMS}")


def _integer(name: str, low: int, high: int, value: str) -> Problem | None:
    is_valid = re.fullmatch("[0-9]{1,9}", value) and low <= int(value) <= high
    return None if is_valid else Problem(f"`{name}` must be an integer from {low} to {high}")


def _choice(name: str, choices: Collection[str], value: str) -> Problem | None:
    return None if value in choices else Problem(f"`{name}` must be one of {', '.join(choices)}")


def _duration(longest: str, value: str) -> Problem | None:
    if (problem := interval(value)) or 0.01 <= duration(value) <= duration(longest):
        return problem
    return Problem(f"`{value}` is out of range", f"use a duration from 10ms to {longest}")


def _check_name(value: str) -> Problem | None:
    is_valid = re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}", value)
    return None if is_valid else Problem("`name` must be 1 to 64 ASCII letters, digits, dots, hyphens or underscores")


def _validate(address: Address) -> Problem | None:
    if is_serial(address):
        if not address.options.get("unit", "1").strip("0"):
            return Problem("unit 0 is the broadcast address of a serial line", "use the device's own address")
        return None if address.place.isprintable() else Problem("invalid path of a serial port")
    if server_problem(address):
        return Problem("the address has no valid host and port", f"write {_FORMS}")
    if options := address.options.keys() & _SERIAL_OPTIONS:
        return Problem(f"`{min(options)}` applies only to serial ports", "remove it")
    if address.resource and "unit" in address.options:
        return Problem("the unit id is given twice", "remove the option `unit`")
    return _OPTIONS["unit"](address.resource) if address.resource else None


def _check_fields(address: Address, fields: Mapping[str, str]) -> Iterator[FieldProblem]:
    if not 0 < len(fields) <= FIELDS_MAX:
        hint = "write, for example, `fields: {level: holding 0 int16}`"
        yield FieldProblem("", f"a Modbus source needs 1 to {FIELDS_MAX} `fields`", hint)
    for name, text in fields.items():
        try:
            field = parse_field(name, text, address.options.get("order", ""))
        except ValueError as error:
            message, _, hint = str(error).partition("; ")
            yield FieldProblem(name, message, hint)
            continue
        if (intended := intended_address(field)) is not None and "0x" not in text:
            hint = f"write `{field.table} {intended}`, or {field.address:#x} if the address is correct"
            yield FieldProblem(name, f"{field.address} looks like a register number, not an address", hint, True)


_SERIAL_OPTIONS = {
    "baud": partial(_integer, "baud", 50, 4_000_000),
    "parity": partial(_choice, "parity", ("none", "even", "odd")),
    "data_bits": partial(_integer, "data_bits", 7, 8),
    "stop_bits": partial(_integer, "stop_bits", 1, 2),
}
_OPTIONS = {
    "every": partial(_duration, "7d"),
    "timeout": partial(_duration, "10s"),
    "order": partial(_choice, "order", ORDERS),
    "framing": partial(_choice, "framing", ("rtu", "ascii")),
    "unit": partial(_integer, "unit", 0, 255),
    "batch": partial(_integer, "batch", 1, 2000),
}
SOURCE = Connector(
    Scheme("modbus", "Modbus", _parse, extra="modbus"),
    "headworks.stage.modbus:ModbusSource",
    {"name": _check_name, **_OPTIONS, **_SERIAL_OPTIONS},
    _validate,
    guarantee="samples; a failed poll is recorded as bad",
    replayable=False,
    commit_interval_s=COMMIT_INTERVAL_S,
    more_extras=lambda address: ("serial",) if is_serial(address) else (),
    check_fields=_check_fields,
    preview="headworks.stage.modbus:preview",
)
