"""Discovers the connectors in `connectors/*/declaration.py`, and parses stage addresses by scheme."""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from types import ModuleType

from headworks.connector_api.declaration import (
    UNRESOLVED,
    Connector,
    Scheme,
    file_path,
    interval,
    split_path,
)
from headworks.connector_api.table_targets import is_table_pattern
from headworks.connector_api.topics import SHARED_SCHEME, TOPIC
from headworks.foundation.addresses import strip_credentials
from headworks.foundation.durations import duration
from headworks.model.stage.specs import SHARED, Address, StageSpec, shared_name


def _import_declarations() -> list[ModuleType]:
    """Connectors import this package, so it finds them by name."""
    connectors = import_module("headworks.connectors")
    paths = (path for directory in connectors.__path__ for path in Path(directory).glob("*/declaration.py"))
    return [import_module(f"{connectors.__name__}.{path.parent.name}.declaration") for path in sorted(paths)]


def _collect(export: str) -> dict[str, Connector]:
    """The `SOURCES` or `TARGETS` of all declarations, by scheme."""
    table: dict[str, Connector] = {}
    for module in DECLARATIONS:
        for connector in getattr(module, export, ()):
            if table.setdefault(connector.scheme.name, connector) is not connector:
                raise ImportError(f"cannot load {module.__name__}: `{connector.scheme.name}:` is already declared")
    return dict(sorted(table.items()))


DECLARATIONS = _import_declarations()
SOURCES = _collect("SOURCES")
_DECLARED_TARGETS = _collect("TARGETS")
TARGETS = {  # all targets take `every`
    name: target._replace(options={"every": interval, **target.options}) for name, target in _DECLARED_TARGETS.items()
}
SCHEMES = {name: connector.scheme for name, connector in sorted((SOURCES | TARGETS).items())}
EXTRAS: dict[str, tuple[str, ...]] = {  # the modules that each package extra installs
    extra: modules for declaration in DECLARATIONS for extra, modules in getattr(declaration, "EXTRAS", {}).items()
}
ARCHIVE_KINDS = tuple(name for name, target in TARGETS.items() if target.archive)
LOCAL_ARCHIVE_KINDS = tuple(name for name in ARCHIVE_KINDS if SCHEMES[name].is_local)
_SCHEMES = [scheme for scheme in SCHEMES.values() if scheme != TOPIC]
_BY_PREFIX = {prefix: scheme for scheme in _SCHEMES for prefix in (scheme.name, *scheme.aliases)}
_REFERENCE = re.compile(r"\$\{[^}]*\}")
_PREFIX = re.compile(r"([a-z][a-z0-9+.-]*):(.*)", re.ASCII | re.DOTALL)  # RFC 3986, in lower case


def parse_address(text: str) -> Address:
    """Split an address into its parts. Raises ValueError with a message for the user."""
    if (name := shared_name(text.partition("?")[0])) is not None:
        _, options = split_path(text, _option_names(SCHEMES[SHARED_SCHEME]), f"`{SHARED}:`")
        return Address(SHARED_SCHEME, SHARED, name, options)
    match = _PREFIX.fullmatch(text)
    scheme, rest = (_scheme(match[1]), match[2]) if match else (TOPIC, text)
    return scheme.parse(rest, _option_names(scheme))


def connector_by_prefix(table: Mapping[str, Connector], text: str) -> Connector | None:
    """The entry of `SOURCES` or `TARGETS` whose scheme starts an address, even if variables make it unparsable."""
    prefix, colon, _ = text.partition(":")
    return table.get(_BY_PREFIX[prefix].name) if colon and prefix in _BY_PREFIX else None


def local_path(text: str) -> str:
    """The file or directory in an address, relative to the stage's directory. Empty for other addresses."""
    try:
        address = parse_address(text)
    except ValueError:  # a variable may stand for the options
        prefix, _, location = text.partition("?")[0].partition(":")
        is_local = prefix in _BY_PREFIX and _BY_PREFIX[prefix].is_local and "://" not in location
        return file_path(location) if is_local else ""
    return address.place if SCHEMES[address.kind].is_local else ""


def plain_table(address: Address) -> str:
    """The table or topic, spelled as in the claims of positions."""
    scheme = SCHEMES.get(address.kind)  # all live sources claim their positions under one kind
    return scheme.plain_name(address.name) if scheme else address.name


def parse_with_placeholders(text: str) -> Address:
    """Parse an address with a placeholder for each unexpanded `${…}`."""
    return parse_address(_REFERENCE.sub(UNRESOLVED, text))


def driver_plugin_of(source: str) -> str:
    """The name of the plugin that reads a stage's source; empty for a built-in or invalid source."""
    try:
        address = parse_with_placeholders(source)
        return SOURCES[address.kind].driver_plugin(address)
    except ValueError, KeyError:
        return ""


def is_idempotent_target(target: Address) -> bool:
    """Whether a repeated result replaces the earlier one."""
    return "upsert" in target.options or is_table_pattern(target.name)


def write_interval_s(target: Address) -> float:
    """The pause between the writes of a delivery; 0 if the connector declares and implements `every` itself."""
    every = target.options.get("every")
    return duration(every) if every and "every" not in _DECLARED_TARGETS[target.kind].options else 0.0


def commit_interval_s(source: Address, target: Address) -> float:
    """The usual time between the commits of a stage with a live source."""
    default_s, every = SOURCES[source.kind].commit_interval_s, target.options.get("every")
    return duration(every) if every and default_s else default_s


def shown_address(address: str) -> str:
    """The address without credentials. It may be unparsable while a variable stands for several of its parts."""
    try:
        return parse_address(address).shown
    except ValueError:
        return strip_credentials(address)


def connectors_of(stage: StageSpec) -> Iterator[tuple[str, Address, Connector]]:
    """The key (`from` or `to`), address and connector of each end of a stage. Skips invalid addresses."""
    for key, table, texts in (("from", SOURCES, (stage.source,)), ("to", TARGETS, stage.targets)):
        for text in texts:
            with suppress(ValueError, KeyError):
                address = parse_address(text)
                yield key, address, table[address.kind].for_address(address)


def _scheme(prefix: str) -> Scheme:
    if prefix in _BY_PREFIX:
        return _BY_PREFIX[prefix]
    possible = ", ".join(f"{scheme.name}:" for scheme in _SCHEMES)
    raise ValueError(f"unknown scheme `{prefix}:`; use a topic name or one of {SHARED}:, {possible}")


def _option_names(scheme: Scheme) -> set[str]:
    return {name for table in (SOURCES, TARGETS) if scheme.name in table for name in table[scheme.name].options}
