"""Finds the entry of `writable` for a reading. Pure.

Users address a write as they see the reading, by key and field. A connector may declare that field under another name.
"""

from functools import cached_property

from headworks.connector_api.lists.device_lists import unpack
from headworks.connector_api.registry import SOURCES, parse_with_placeholders
from headworks.model.signals.writes import WritableField
from headworks.model.stage.specs import Address, StageSpec


class WritableReadings:
    """Those of one stage."""

    def __init__(self, stage: StageSpec) -> None:
        self._stage = stage

    def declared_name(self, key: str, field: str) -> str:
        """The name of a reading in `fields` or `tags`."""
        return SOURCES[self._address.kind].declared_field(self._address, key, field, self._names)

    def limits(self, key: str, field: str) -> WritableField | None:
        """None unless the reading is writable."""
        return self._stage.writable.get(self.declared_name(key, field))

    @cached_property
    def _address(self) -> Address:
        return parse_with_placeholders(self._stage.source)

    @cached_property
    def _names(self) -> set[str]:
        return {*dict(self._stage.fields), *(row["name"] for row in unpack(self._stage.tags))}
