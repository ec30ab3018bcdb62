"""Finds the connectors of a stage before its addresses are expanded. Pure."""

import re
from collections.abc import Callable, Collection, Iterator

from headworks.connector_api.declaration import Connector
from headworks.connector_api.registry import SOURCES, TARGETS, connector_by_prefix, parse_address
from headworks.model.specs import UnitSpec


def has_end(unit: UnitSpec, key: str, matches: Callable[[Connector], object], *, unless: str = "") -> bool:
    """Whether a stage's `from` or `to` has a matching connector, without the option `unless`."""
    return any(matches(connector) and unless not in options for connector, options in _ends(unit, key))


def has_live_source(unit: UnitSpec) -> bool:
    """Whether the source of a stage cannot be replayed. Its only target is then a topic."""
    return has_end(unit, "from", lambda source: not source.replayable)


def _ends(unit: UnitSpec, key: str) -> Iterator[tuple[Connector, Collection[str]]]:
    """The connector and option names of a stage's `from` or `to`. Variables can make an address unparsable."""
    if unit.stage is None:
        return
    table = SOURCES if key == "from" else TARGETS
    for text in (unit.stage.source,) if key == "from" else unit.stage.targets:
        try:
            address = parse_address(text)
        except ValueError:
            if connector := connector_by_prefix(table, text):
                yield connector, re.findall(r"(\w+)=", text)
        else:
            if address.kind in table:
                yield table[address.kind], address.options
