"""`plugin:DRIVER://HOST`: devices that an installed driver polls. See `runtime/source.py`.

All drivers share one scheme, so every process and node can parse the address, whether or not it has the plugin.
`config/building/driver_checks.py` lets the driver validate its own options and fields.
"""

import re
from collections.abc import Collection, Iterator, Mapping
from urllib.parse import unquote

from headworks.connector_api.declaration import FieldProblem, Problem, Scheme, split_options
from headworks.connector_api.polling.addresses import DRIVER_NAME, has_valid_server, is_list
from headworks.connector_api.polling.connector import polled_source
from headworks.connector_api.polling.fields import check_polled_fields, split_definition
from headworks.connector_api.polling.lists import hosts_format
from headworks.model.stage.specs import Address

_FORMS = "plugin:DRIVER://HOST:PORT or plugin:DRIVER:/dev/ttyUSB0"
_LOCATION = re.compile(rf"{DRIVER_NAME}:(?://[^/@#]+(?:/[^#]*)?|(?P<port>/[^/:][^/]*(?:/[^/]+)*))")


def driver_name(address: Address) -> str:
    """The name of the driver's entry point."""
    return address.place.partition(":")[0]


def _parse(text: str, _declared: Collection[str]) -> Address:
    """Accepts all options, because only the driver knows them."""
    names = {pair.partition("=")[0] for pair in text.partition("?")[2].split("&")}
    location, options = split_options(text, names)
    if not (match := _LOCATION.fullmatch(location)) or not location.isprintable():
        raise ValueError(f"invalid address of a driver; write {_FORMS}, with any credentials as options")
    return Address("plugin", location, "", options, unquote(match["port"] or ""))


def _validate(address: Address) -> Problem | None:
    if is_list(address) and "name" in address.options:
        return Problem("the names of a list belong in `hosts`", "remove the option `name`")
    if not address.resource and not has_valid_server(address):
        return Problem("the address has no valid host and port", f"write {_FORMS}")
    return None


def _check_fields(_address: Address, fields: Mapping[str, str]) -> Iterator[FieldProblem]:
    return check_polled_fields(fields, split_definition, "a polled source", "write `fields: {NAME: ADDRESS}`")


_SCHEME = Scheme("plugin", "a driver", _parse, form="plugin:DRIVER://HOST")
_SOURCE = polled_source(_SCHEME, "headworks.connectors.plugin.runtime.source:PluginSource", _validate, _check_fields)
SOURCES = (
    _SOURCE._replace(
        hosts=hosts_format("plugin:DRIVER://*"),
        driver_plugin=driver_name,
        check_write=lambda _address, _definition, _values: None,  # left to the driver, like its options
    ),
)
