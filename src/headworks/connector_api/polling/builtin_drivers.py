"""Declares a driver that ships with Headworks and has a scheme of its own. Pure.

Its options and addresses are parsed by pure functions, so a configuration is validated without the driver's library.

`connectors/s7/declaration.py` is an example.
"""

import re
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from headworks.connector_api.declaration import Connector, FieldProblem, Option, Problem, Scheme, split_path
from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.polling.addresses import SERVER_COLUMNS, has_valid_server, is_list, listed_server
from headworks.connector_api.polling.connector import POLLER_OPTIONS, polled_source, write_problem
from headworks.connector_api.polling.driver import DriverOption, Point
from headworks.connector_api.polling.fields import (
    PolledField,
    check_polled_fields,
    split_definition,
)
from headworks.connector_api.polling.lists import hosts_format
from headworks.connector_api.polling.option_columns import column_problems
from headworks.errors import Refused
from headworks.model.signals.writes import FieldValue
from headworks.model.stage.specs import Address


@dataclass(frozen=True, kw_only=True)
class DocumentedOption(DriverOption):
    """An option with its row in the reference."""

    meaning: str


@dataclass(frozen=True, kw_only=True)
class BuiltinDriver:
    """The addresses `NAME://HOST:PORT?OPTIONS`. The package extra has the same name."""

    name: str
    title: str
    default_port: int
    options: Mapping[str, DocumentedOption]
    point: Callable[[str], Point[Any]]  # like `Driver.point`
    example_field: str
    can_write: bool = False

    def source(self, constructor: str) -> Connector:
        """Use `_replace` for further properties."""
        form = f"{self.name}://HOST"
        scheme = Scheme(self.name, self.title, self._parse, extra=self.name, form=form)
        options = {
            name: Option(partial(self._check_option, name), option.meaning, _default_text(option))
            for name, option in self.options.items()
        }
        hosts = replace(
            hosts_format(f"{self.name}://*"),
            columns=(*SERVER_COLUMNS, *self._device_options),
            locate=self._locate,
            identity=", ".join(("host", "port", *self._device_options)),
        )
        source = polled_source(scheme, constructor, self._validate, self._check_fields)
        check_write = self._check_write if self.can_write else None
        return source._replace(options={**options, **POLLER_OPTIONS}, hosts=hosts, check_write=check_write)

    @property
    def _device_options(self) -> list[str]:
        return [name for name, option in self.options.items() if option.per_device]

    def _parse(self, text: str, declared: Collection[str]) -> Address:
        location, options = split_path(text, declared, f"`{self.name}:`")
        if not re.fullmatch("//[^/@#]+/?", location):
            raise ValueError(f"invalid address; write {self.name}://HOST?OPTIONS or {self.name}://HOST:PORT?OPTIONS")
        return Address(self.name, f"{self.name}:{location.removesuffix('/')}", "", options)

    def _check_option(self, name: str, text: str) -> Problem | None:
        try:
            self.options[name].parse(text)
        except ValueError as error:
            return Problem(f"invalid `{name}`: {error}")
        return None

    def _validate(self, address: Address) -> Problem | None:
        if is_list(address) and "name" in address.options:
            return Problem("the names of a list belong in `hosts`", "remove the option `name`")
        if not has_valid_server(address):
            return Problem("the address has no valid host and port", f"write {self.name}://HOST:{self.default_port}")
        return None

    def _check_fields(self, _address: Address, fields: Mapping[str, str]) -> Iterator[FieldProblem]:
        hint = f"write, for example, `fields: {{level: {self.example_field}}}`"
        return check_polled_fields(fields, self._field, f"`{self.name}:`", hint)

    def _check_write(self, _address: Address, definition: str, values: Iterable[FieldValue]) -> Problem | None:
        return write_problem(self._field(definition), values)

    def _field(self, definition: str) -> PolledField:
        point_address, scale, offset = split_definition(definition)
        return PolledField(self.point(point_address), scale, offset)

    def _locate(self, address: Address, row: Row) -> Hashable:
        for problem in column_problems(self.options, address.options, [row]):
            raise Refused(problem.message, hint=problem.hint)
        values = [self._device_value(address, row, name) for name in self._device_options]
        return *listed_server(address, row, self.default_port), *values

    def _device_value(self, address: Address, row: Row, name: str) -> object:
        option = self.options[name]
        if name in row:
            if problem := self._check_option(name, row[name]):
                raise Refused(problem.message)
            return option.parse(row[name])
        with suppress(KeyError, ValueError):  # a variable may stand for the value
            return option.parse(address.options[name])
        return option.default


def _default_text(option: DriverOption) -> str:
    return f"`{str(option.default).lower()}`" if option.default not in (None, "") else ""


def integer_up_to(highest: int, text: str) -> int:
    """Parse an option."""
    if not re.fullmatch("[0-9]{1,9}", text) or int(text) > highest:
        raise ValueError(f"use an integer from 0 to {highest}")
    return int(text)


def one_of(choices: Collection[str], text: str) -> str:
    """Parse an option."""
    if text not in choices:
        raise ValueError(f"use one of {', '.join(choices)}")
    return text


def _text_encoding(text: str) -> str:
    with suppress(LookupError, ValueError):
        if b"Az".decode(text, "replace") == "Az":
            return text
    raise ValueError("use a code page such as cp1251, gbk or utf-8")


ENCODING = DocumentedOption(_text_encoding, "cp1252", meaning="The code page of strings, such as `gbk` or `utf-8`")
ACCEPT_STOPPED = DocumentedOption(
    partial(one_of, ("stopped",)), meaning="`stopped` stores values in any operating mode"
)
RESPONSE_TIMEOUT = replace(
    POLLER_OPTIONS["timeout"], meaning="The wait for a connection, and for each response, up to `1m`"
)
