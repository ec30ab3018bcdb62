"""EDE files, and the tables of Niagara and VOLTTRON. Pure. Read next: `lists.py`."""

import re

from headworks.connector_api.lists.exports import Export, ExportRows

_POINT_TYPE = r"(?i)(control:)?(numeric|boolean|enum|string) ?(point|writable)"
_COMPLETE_ID = r"[A-Za-z].*[0-9]"


def _convert_niagara(rows: ExportRows) -> None:
    """Beside a complete Object ID, the types describe Niagara's own point and the encoding of its value."""
    for line, cells in list(rows.by_line.items()):
        if cells.get("conversion", "").lower() == "default":
            cells["conversion"] = ""  # any other one is refused, like the conversions of all lists
        if cells.get("type", "").endswith("Folder") and not cells.get("objectid"):
            del rows.by_line[line]
        elif re.fullmatch(_COMPLETE_ID, cells.get("objectid", "")):
            if re.fullmatch(_POINT_TYPE, cells.get("type", "")):
                cells["type"] = ""
                if "name" in cells:
                    cells["name"] = _unescaped(cells["name"])
            if "datatype" in cells:
                cells["datatype"] = ""


def _unescaped(name: str) -> str:
    """Niagara writes a space in a name as `$20`."""
    return re.sub(r"\$(?:u([0-9a-c][0-9a-f]{3})|([0-9a-f]{2}))", lambda match: chr(int(match[1] or match[2], 16)), name)


EXPORTS = (
    Export(
        "EDE file",
        titles="keyname|deviceobjinstance",
        ignored="keyname|(min|max)?presentvalue.*|settable|command.*|supportscov|(hi|low)limit|statetext.*|unitcode"
        "|vendorspecificaddres+|notificationclass|objecttagtext",
        settings={"objectname": "name"},
        has_short_rows=True,
    ),
    Export("VOLTTRON registry", titles="volttronpointname", ignored="writable|unit.*", settings={"index": "address"}),
    Export(
        "Niagara export",
        titles="objectid|instnum",
        convert=_convert_niagara,
        ignored="out|value|index|read|write|enabled|(device)?facets|tuningpolicyname|faultcause|export|bacnetwritable",
    ),
)
