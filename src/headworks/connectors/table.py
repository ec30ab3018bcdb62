"""The connector table, and the parsing of stage addresses by scheme."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress

from headworks.connectors.declaration import (
    Connector,
    Scheme,
    interval,
    split_path,
)
from headworks.connectors.http import declaration as http
from headworks.connectors.kafka import declaration as topics
from headworks.connectors.modbus import declaration as modbus
from headworks.connectors.mqtt import declaration as mqtt
from headworks.connectors.opcua import declaration as opcua
from headworks.connectors.parquet import declaration as parquet
from headworks.connectors.postgresql import declaration as postgresql
from headworks.connectors.sqlite import declaration as sqlite
from headworks.foundation.addresses import strip_credentials
from headworks.foundation.durations import duration
from headworks.model.stages import SHARED, Address, StageSpec, shared_name

SOURCES = {
    source.scheme.name: source
    for source in (
        *topics.SOURCES,
        *postgresql.SOURCES,
        *sqlite.SOURCES,
        *mqtt.SOURCES,
        modbus.SOURCE,
        opcua.SOURCE,
        http.WEBHOOK,
        *http.POLLERS,
    )
}
_DECLARED_TARGETS = {
    target.scheme.name: target
    for target in (
        *topics.TARGETS,
        *postgresql.TARGETS,
        *sqlite.TARGETS,
        *parquet.TARGETS,
        *http.TARGETS,
        *mqtt.TARGETS,
    )
}
TARGETS = {  # all targets take `every`
    name: target._replace(options={"every": interval, **target.options}) for name, target in _DECLARED_TARGETS.items()
}
SCHEMES = {name: connector.scheme for name, connector in (SOURCES | TARGETS).items()}
_SCHEMES = [connector.scheme for connector in (SOURCES | TARGETS).values() if connector.scheme != topics.TOPIC]
_PREFIX = re.compile(r"([a-z]+|s3|opc\.tcp):(.*)", re.ASCII | re.DOTALL)


def parse_address(text: str) -> Address:
    """Split an address into its parts. Raises ValueError with a message for the user."""
    if (name := shared_name(text.partition("?")[0])) is not None:
        return Address("kafka", SHARED, name, split_path(text, _option_names(topics.KAFKA), f"`{SHARED}:`")[1])
    match = _PREFIX.fullmatch(text)
    scheme, rest = (_scheme(match[1]), match[2]) if match else (topics.TOPIC, text)
    return scheme.parse(rest, _option_names(scheme))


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
    for scheme in _SCHEMES:
        if prefix in (scheme.name, *scheme.aliases):
            return scheme
    possible = ", ".join(f"{scheme.name}:" for scheme in _SCHEMES)
    raise ValueError(f"unknown scheme `{prefix}:`; use a topic name or one of {SHARED}:, {possible}")


def _option_names(scheme: Scheme) -> set[str]:
    return {name for table in (SOURCES, TARGETS) if scheme.name in table for name in table[scheme.name].options}
