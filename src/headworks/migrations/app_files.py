"""Loads a release that a version up to 0.6.0 has stored: to rebuild it, or to prepare it on another node.

Its files may be signed, and are never changed. They are converted in memory, like its stored specs (`specs.py`).
"""

from collections.abc import Mapping

from msgspec.structs import replace

from headworks.config.reading.yaml_nodes import MappingNode, Node, ScalarNode, SequenceNode
from headworks.errors import Refused
from headworks.migrations.specs import current_address, current_unit, truncating_topic, truncating_unit
from headworks.model.specs import PlatformSpec

_UNIT_SECTIONS = ("services", "tasks", "stages", "classes")


class StoredFiles:
    """A `deployed_app.FileMigration` for one release."""

    def __init__(self) -> None:
        self._is_version_1 = False

    def convert_tree(self, tree: MappingNode) -> None:
        """Remove `version`, and rename the keys and options that have been removed."""
        version = tree.entries.pop("version", None)
        tree.keys.pop("version", None)
        self._is_version_1 = not (isinstance(version, ScalarNode) and version.value == 2)
        for section in _UNIT_SECTIONS:
            for unit in _values(tree.get(section)):
                if isinstance(unit, MappingNode):
                    _convert_unit(unit)
        for value in _values(tree.get("vars")):
            _convert_addresses(value)

    def convert_spec(self, spec: PlatformSpec, directories: Mapping[str, str]) -> PlatformSpec:
        """Convert the result of loading the tree. Raises Refused if a query cannot be read."""
        units = {name: current_unit(unit) for name, unit in spec.units.items()}
        if not self._is_version_1:
            return replace(spec, units=units)
        try:
            units = {name: truncating_unit(unit, directories) for name, unit in units.items()}
        except Refused as error:
            raise Refused(
                f"cannot convert a release of `version: 1`: {error.message}", hint="deploy it again"
            ) from None
        return replace(spec, units=units, topics={name: truncating_topic(topic) for name, topic in spec.topics.items()})


class RebuiltFiles(StoredFiles):
    """For a release of any version whose specs are stored on this node, so that only its other settings are needed."""

    def convert_spec(self, spec: PlatformSpec, directories: Mapping[str, str]) -> PlatformSpec:
        return spec


def _convert_unit(unit: MappingNode) -> None:
    if (cpus := unit.entries.pop("cpus", None)) is not None:
        unit.put("cpu_affinity", unit.keys.pop("cpus"), cpus)
    for key in ("from", "to", "lookup", "vars"):
        _convert_addresses(unit.get(key))


def _convert_addresses(node: Node | None) -> None:
    if isinstance(node, ScalarNode) and isinstance(node.value, str):
        node.text = node.value = current_address(node.text)
    for child in _values(node):
        _convert_addresses(child)


def _values(node: Node | None) -> list[Node]:
    if isinstance(node, MappingNode):
        return list(node.entries.values())
    return node.items if isinstance(node, SequenceNode) else []
