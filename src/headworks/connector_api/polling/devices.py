"""Resolves a stage's address, `hosts` and fields into the devices that a driver polls. Pure.

Validation and the running stage use the same functions, so they cannot disagree.
"""

from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple
from urllib.parse import unquote, urlsplit

from headworks.connector_api.declaration import FieldProblem
from headworks.connector_api.lists.device_lists import Row, further, unpack
from headworks.connector_api.polling.addresses import SERVER_COLUMNS, listed_server
from headworks.connector_api.polling.connector import POLLER_OPTIONS, write_problem
from headworks.connector_api.polling.driver import Device, Driver
from headworks.connector_api.polling.fields import PolledField, split_definition
from headworks.connector_api.polling.option_columns import column_problems
from headworks.errors import Refused
from headworks.foundation.durations import duration
from headworks.model.stage.specs import Address, StageSpec

CANNOT_WRITE = "this driver cannot write"


class PolledDevice(NamedTuple):
    """A device, the fields to read from it, and the constant fields of its records."""

    device: Device
    fields: Mapping[str, PolledField]
    columns: Row


class Resolution(NamedTuple):
    """The devices are complete only if there are no problems."""

    devices: list[PolledDevice]
    problems: list[FieldProblem]

    def checked(self) -> list[PolledDevice]:
        """Raises Refused with the first problem."""
        for name, message, hint, _ in self.problems:
            raise Refused(f"cannot use {f'the field `{name}`' if name else 'the source'}: {message}", hint=hint)
        return self.devices


def resolve_stage(
    driver: Driver[Any], address: Address, spec: StageSpec, name: str, unresolved: Collection[str] = ()
) -> Resolution:
    """`name` is the stage's. The values of `unresolved` options are not known yet."""
    options, problems = parse_options(driver, address.options, unresolved)
    if problems:
        return Resolution([], problems)
    fields = {}
    for field_name, text in (*spec.fields, *((row["name"], row["address"]) for row in unpack(spec.tags))):
        try:
            point_address, scale, offset = split_definition(text)
            fields[field_name] = PolledField(driver.point(point_address, options), scale, offset)
        except ValueError as error:
            message, _, hint = str(error).partition("; ")
            problems.append(FieldProblem(field_name, message, hint))
    if rows := unpack(spec.devices):
        problems += column_problems(driver.options, address.options, rows)
        devices, device_problems = listed_devices(driver, address, rows, options, fields)
        return Resolution(devices, problems + device_problems)
    try:
        return Resolution([PolledDevice(single_device(driver, address, name, options), fields, {})], problems)
    except Refused as error:
        return Resolution([], [FieldProblem("", error.message, error.hint), *problems])


def writable_problems(driver: Driver[Any], spec: StageSpec, resolution: Resolution) -> Iterator[FieldProblem]:
    """The entries of `writable` that the driver cannot write."""
    fields = resolution.devices[0].fields if resolution.devices else {}
    for name, limits in spec.writable.items():
        if not driver.can_write:
            yield FieldProblem(name, CANNOT_WRITE, "remove `writable`")
        elif name in fields and (problem := write_problem(fields[name], limits.values)):
            yield FieldProblem(name, f"cannot write `{name}`: {problem.message}", problem.hint)


def parse_options(
    driver: Driver[Any], texts: Mapping[str, str], unresolved: Collection[str] = ()
) -> tuple[dict[str, Any], list[FieldProblem]]:
    """The value or the default of each of the driver's options. An unresolved one keeps its default, if it has one."""
    options = {name: option.default for name, option in driver.options.items()}
    problems = []
    for name, text in texts.items():
        if name in driver.options and name in unresolved:
            options[name] = text if options[name] is None else options[name]
        elif name in driver.options:
            try:
                options[name] = _option_value(driver, name, text)
            except Refused as error:
                problems.append(FieldProblem("", error.message))
        elif name not in POLLER_OPTIONS:
            allowed = ", ".join(sorted({*POLLER_OPTIONS, *driver.options}))
            problems.append(FieldProblem("", f"`{name}` is not an option of this driver", f"allowed: {allowed}"))
    for name, option in driver.options.items():
        if option.required and not option.per_device and name not in texts:
            problems.append(FieldProblem("", f"the option `{name}` is required", f"add `{name}=…` to the address"))
    return options, problems


def single_device(driver: Driver[Any], address: Address, name: str, options: Mapping[str, Any]) -> Device:
    """The device of an address without a list. `name` is the stage's. Raises Refused."""
    name = address.options.get("name") or name
    if "://" not in address.place:
        return _complete(driver, Device(name, "", 0, address.resource, options, _timeout_s(address)))
    url = urlsplit(address.place)
    port = url.port or driver.default_port
    return _complete(driver, Device(name, url.hostname or "", port, unquote(url.path), options, _timeout_s(address)))


def listed_devices(
    driver: Driver[Any],
    address: Address,
    rows: Sequence[Row],
    options: Mapping[str, Any],
    fields: Mapping[str, PolledField],
) -> Resolution:
    """The devices of `hosts`. Columns that are no setting become fields."""
    overridable = [name for name, option in driver.options.items() if option.per_device]
    path = unquote(urlsplit(address.place).path)
    resolution = Resolution([], [])
    names: dict[Hashable, str] = {}
    for row in rows:
        try:
            host, port = listed_server(address, row, driver.default_port)
            cells = {name: _cell_text(row[name]) for name in overridable if row.get(name) not in (None, "")}
            own = {**options, **{name: _option_value(driver, name, text) for name, text in cells.items()}}
            device = _complete(driver, Device(row["name"], host, port, path, own, _timeout_s(address)))
            identity = (host, port, *(repr(own[name]) for name in overridable))
            if (first := names.setdefault(identity, device.name)) != device.name:
                settings = ", ".join(("host", "port", *overridable))
                raise Refused(f"it has the same address as `{first}`", hint=f"devices must differ in one of {settings}")
            resolution.devices.append(PolledDevice(device, fields, further(row, (*SERVER_COLUMNS, *overridable))))
        except Refused as error:
            resolution.problems.append(FieldProblem("", f"device `{row['name']}`: {error.message}", error.hint))
    return resolution


def _option_value(driver: Driver[Any], name: str, text: str) -> Any:
    try:
        return driver.options[name].parse(text)
    except ValueError as error:
        raise Refused(f"invalid `{name}`: {error}") from None


def _cell_text(cell: object) -> str:
    return str(cell).lower() if isinstance(cell, bool) else str(cell)


def _complete(driver: Driver[Any], device: Device) -> Device:
    if device.host and not device.port:
        raise Refused("the port is missing, and this driver has no default", hint="write HOST:PORT")
    for name, option in driver.options.items():
        if option.required and device.options[name] is None:
            hint = f"add `{name}=…` to the address, or a column `{name}` to `hosts`"
            raise Refused(f"the option `{name}` is required", hint=hint)
    return device


def _timeout_s(address: Address) -> float:
    return duration(address.options.get("timeout", "3s"))
