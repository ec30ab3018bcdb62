"""Finds the schemes and options of a stage that older releases lack. Read next: `config/required_format.py`."""

import re
from collections.abc import Iterator

from headworks.connector_api.declaration import FIELDS_SINCE, Connector, Option
from headworks.connector_api.registry import SOURCES, TARGETS, connector_by_prefix
from headworks.model.compatibility import UsedSetting
from headworks.model.stage.specs import StageSpec


def used_features(stage: StageSpec) -> Iterator[UsedSetting]:
    """Addresses are examined as text, because variables can make them unparsable."""
    source = connector_by_prefix(SOURCES, stage.source)
    if stage.fields and (source is None or source.fields_since == FIELDS_SINCE):
        yield UsedSetting("fields or format on a source other than Modbus", FIELDS_SINCE)
    if source is not None:
        yield from _new_scheme(source)
        yield from _new_options(source, stage.source, source.scheme.title)
    for text in stage.targets:
        if target := connector_by_prefix(TARGETS, text):
            yield from _new_scheme(target)
            yield from _new_options(target, text, "target")
        else:  # a variable may stand for any scheme
            for candidate in TARGETS.values():
                yield from _new_options(candidate, text, "target")


def _new_scheme(connector: Connector) -> Iterator[UsedSetting]:
    if connector.scheme.since:
        yield UsedSetting(f"the connector for {connector.scheme.title}", connector.scheme.since)


def _new_options(connector: Connector, address: str, subject: str) -> Iterator[UsedSetting]:
    for name in re.findall(r"[?&#]([\w.-]+)=", address):
        option = connector.options.get(name)
        if isinstance(option, Option) and option.since:
            yield UsedSetting(f"the {subject} option {name}", option.since)
