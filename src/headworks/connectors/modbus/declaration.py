"""The devices on a Modbus connection. See `runtime/source.py`, and `fields.py` for the register map."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import partial
from urllib.parse import unquote

from headworks.connector_api.declaration import (
    FieldProblem,
    Option,
    Problem,
    Scheme,
    check_integer,
    choice,
    split_path,
)
from headworks.connector_api.polling.addresses import has_valid_server, is_list
from headworks.connector_api.polling.connector import POLLER_OPTIONS, duration_up_to, polled_source, write_problem
from headworks.connector_api.polling.fields import FIELDS_MAX
from headworks.connector_api.serial_ports import SERIAL_OPTIONS
from headworks.connectors.modbus.addresses import is_serial, units_of
from headworks.connectors.modbus.fields import (
    COUNT_MAX,
    GAP,
    ORDERS,
    ModbusField,
    intended_address,
    parse_definition,
    parse_field,
)
from headworks.connectors.modbus.lists import HOSTS, TAGS
from headworks.model.signals.writes import FieldValue
from headworks.model.stage.specs import Address

NUMBERS_WARNED = 3  # 40001 to 40003; the readings of SunSpec and SMA devices really have higher addresses
_BROADCAST = Problem("unit 0 is the broadcast address of a serial line", "use the device's own address")
_FORMS = "modbus://HOST:502/UNIT or modbus:/dev/ttyUSB0?unit=1"


def fields_by_unit(address: Address, fields: Mapping[str, ModbusField]) -> dict[int, dict[str, ModbusField]]:
    """The fields to read from each unit."""
    by_unit = dict[int, dict[str, ModbusField]]()
    for name, field in fields.items():
        for unit in field.units or map(int, units_of(address).split(",")):
            by_unit.setdefault(unit, {})[name] = field
    return by_unit


def _parse(text: str, declared: Collection[str]) -> Address:
    location, options = split_path(text, declared, "`modbus:`")
    if match := re.fullmatch(r"(?://)?(/[^/].*)", location):
        return Address("modbus", unquote(match[1]), "", options)
    if re.fullmatch("COM[1-9][0-9]{0,2}", location.upper()):
        return Address("modbus", location.upper(), "", options)
    if match := re.fullmatch(r"//[^/@#]+(?:/([^/]*))?", location):
        return Address("modbus", f"modbus:{location}", "", options, match[1] or "")
    raise ValueError(f"invalid Modbus address; write {_FORMS}")


def _check_units(value: str) -> Problem | None:
    return next(filter(None, (check_integer("unit", 0, 255, unit) for unit in value.split(","))), None)


def _validate(address: Address) -> Problem | None:
    if is_serial(address):
        if not all(unit.strip("0") for unit in units_of(address).split(",")):
            return _BROADCAST
        return None if address.place.isprintable() else Problem("invalid path of a serial port")
    if is_list(address) and ("name" in address.options or "," in units_of(address)):
        return Problem("the names and unit ids of a list belong in `hosts`", "write modbus://*/1")
    if not has_valid_server(address):
        return Problem("the address has no valid host and port", f"write {_FORMS}")
    if options := address.options.keys() & SERIAL_OPTIONS:
        return Problem(f"`{min(options)}` applies only to serial ports", "remove it")
    if address.resource and "unit" in address.options:
        return Problem("the unit id is given twice", "remove the option `unit`")
    return _check_units(address.resource) if address.resource else None


def _check_fields(address: Address, fields: Mapping[str, str]) -> Iterator[FieldProblem]:
    if not 0 < len(fields) <= FIELDS_MAX:
        hint = "write, for example, `fields: {level: holding 0 int16}`"
        yield FieldProblem("", f"a Modbus source needs 1 to {FIELDS_MAX} `fields`", hint)
    parsed = {}
    for name, text in fields.items():
        try:
            parsed[name] = field = parse_field(name, text, address.options.get("order", ""))
        except ValueError as error:
            message, _, hint = str(error).partition("; ")
            yield FieldProblem(name, message, hint)
            continue
        if problem := _field_problem(address, field):
            yield FieldProblem(name, problem.message, problem.hint)
        elif (intended := intended_address(field)) in range(NUMBERS_WARNED) and "0x" not in text:
            hint = f"write `{field.table} {intended}`, or {field.address:#x} if the address is correct"
            yield FieldProblem(name, f"{field.address} looks like a register number, not an address", hint, True)
    by_unit = {} if _check_units(units_of(address)) else fields_by_unit(address, parsed)
    if len(fields) <= FIELDS_MAX < sum(map(len, by_unit.values())):
        yield FieldProblem("", f"the units have more than {FIELDS_MAX} fields in total", "use several stages")
    for name in fields if len(by_unit) > 1 else ():
        if name.lower() == "unit":
            yield FieldProblem(name, f"the field name `{name}` is reserved with several units", "choose another name")


def _field_problem(address: Address, field: ModbusField) -> Problem | None:
    if field.units and is_list(address):
        return Problem("all devices of a list have the same fields", "remove `unit=`, and use a stage for each kind")
    if 0 in field.units and is_serial(address):
        return _BROADCAST
    if field.exponent_address is not None and field.span[1] - field.span[0] > COUNT_MAX[field.table]:
        return Problem("the scale factor is too far away for one request", "check the address in `sf`")
    return _check_units(str(max(field.units, default=1)))


def _check_write(address: Address, definition: str, values: Iterable[FieldValue]) -> Problem | None:
    return write_problem(parse_definition(definition, address.options.get("order", "")).polled, values)


_OPTIONS = {
    "unit": Option(_check_units, "The unit ids, separated by commas, unless they are in the path", "`1`"),
    **POLLER_OPTIONS,
    "timeout": Option(partial(duration_up_to, "10s"), "The wait for each response, up to `10s`", "`3s`; serial `1s`"),
    "connect_delay": Option(partial(duration_up_to, "10s"), "A pause after connecting, up to `10s`"),
    "delay": Option(partial(duration_up_to, "10s"), "A pause between a response and the next request, up to `10s`"),
    "order": Option(
        choice("order", *ORDERS),
        "Required for numbers above 16 bits. `ABCD` is big-endian, `CDAB` reverses the registers of a number, `BADC` "
        "swaps the bytes of every register (also for 16-bit types and strings), and `DCBA` does both",
    ),
    "batch": Option(
        partial(check_integer, "batch", 1, 2000),
        "A lower limit per request, for devices that reject long reads. A field and its `sf` are never split",
        "125 registers, 2,000 bits",
    ),
    "gap": Option(
        partial(check_integer, "gap", 0, 2000),
        "How many unused addresses a request may span. Use `0` if reading a register has side effects",
        f"`{GAP}`",
    ),
    "framing": Option(choice("framing", "rtu", "ascii"), "`rtu` or `ascii`", "Modbus TCP; serial `rtu`"),
}
SOURCE = polled_source(
    Scheme("modbus", "Modbus", _parse, extra="modbus", form="modbus://HOST/UNIT"),
    "headworks.connectors.modbus.runtime.source:create_source",
    _validate,
    _check_fields,
)._replace(
    options={**_OPTIONS, **SERIAL_OPTIONS},
    more_extras=lambda address: ("serial",) if is_serial(address) else (),
    check_write=_check_write,
    hosts=HOSTS,
    tags=TAGS,
    suggested_every="1s",
)
SOURCES = (SOURCE,)
EXTRAS = {"modbus": ("pymodbus",), "serial": ("serial",)}
