"""Reads the tags and structures of an L5X file, as the rows that a CSV export would have. Pure. See `studio.py`."""

from functools import partial
from xml.parsers import expat

from headworks.connector_api.lists.exports import Export
from headworks.connector_api.lists.findings import part_of_line
from headworks.connectors.logix.studio import STUDIO, VISITS_MAX, Member, convert
from headworks.errors import Refused
from headworks.tabular.layout import CsvRow, Sheet
from headworks.tabular.xml_parsers import parser_without_entities

ELEMENTS_MAX = 1_000_000
DEPTH_MAX = 100
_HEADER = ("type", "scope", "name", "datatype", "specifier", "attributes")
_SMALLER = "export one program, or export the tags as CSV"
Attributes = dict[str, str]


def read_l5x(content: bytes) -> tuple[Sheet, Export]:
    """Raises Refused."""
    project = _Project()
    try:
        project.parser.Parse(content, True)
    except (expat.ExpatError, ValueError, LookupError) as error:
        raise Refused(f"it is not a valid L5X file ({error})", hint="export it again") from None
    if not project.rows:
        raise Refused("this L5X file has no tags", hint="export the whole project, or a program")
    export = STUDIO._replace(convert=partial(convert, defined=project.structures))
    return Sheet(list(_HEADER), project.rows, ",", [], ""), export


class _Project:
    """Keeps no tree, because most of a file is logic and data."""

    def __init__(self) -> None:
        self.rows: list[CsvRow] = []
        self.structures: dict[str, list[Member]] = {}
        self.parser = parser_without_entities()
        self.parser.StartElementHandler = self._start
        self.parser.EndElementHandler = lambda _: self._open.pop()
        self._open: list[tuple[str, Attributes]] = [("", {}), ("", {})]
        self._count = 0

    def _start(self, element: str, attributes: Attributes) -> None:
        owner, owner_attributes = self._open[-2]
        self._open.append((element, attributes))
        self._count += 1
        if self._count > ELEMENTS_MAX or len(self._open) > DEPTH_MAX:
            raise Refused(f"it has more than {ELEMENTS_MAX:,} XML elements or {DEPTH_MAX} levels", hint=_SMALLER)
        if element == "Tag" and owner in ("Controller", "Program"):
            self._add_tag(attributes, owner_attributes["Name"] if owner == "Program" else "")
        elif (owner, element) in (("DataType", "Member"), ("AddOnInstructionDefinition", "Parameter")):
            self._add_member(attributes, owner_attributes)

    def _add_tag(self, tag: Attributes, scope: str) -> None:
        if len(self.rows) == VISITS_MAX:
            raise Refused(f"it has more than {VISITS_MAX:,} tags", hint=_SMALLER)
        properties = (
            f"RADIX := {tag.get('Radix')}, Usage := {tag.get('Usage')}, "
            f"ExternalAccess := {tag.get('ExternalAccess', 'Read/Write')}"
        )
        cells = ["TAG", scope, tag["Name"], _type(tag, "Dimensions"), tag.get("AliasFor", ""), properties]
        self.rows.append(CsvRow(part_of_line(self.parser.CurrentLineNumber, len(self.rows)), cells))

    def _add_member(self, member: Attributes, structure: Attributes) -> None:
        """Hidden members hold the bytes of BOOLs, and an InOut parameter is a reference to another tag."""
        is_hidden = member.get("Hidden") == "true" or member.get("ExternalAccess") == "None"
        if not is_hidden and member.get("Usage") != "InOut" and structure.get("Family") != "StringFamily":
            type_text = _type(member, "Dimension" if "Dimension" in member else "Dimensions")
            self.structures.setdefault(structure["Name"].upper(), []).append(Member(member["Name"], type_text))


def _type(attributes: Attributes, dimensions: str) -> str:
    name = attributes.get("DataType", "")
    name = "BOOL" if name == "BIT" else name
    sizes = attributes.get(dimensions, "0")
    return f"{name}[{sizes}]" if name and sizes not in ("", "0") else name
