"""The exports of WinCC and Kepware, and the rows of TIA Portal's block editor. Pure. Read next: `tag_tables.py`."""

import re

from headworks.connector_api.lists.exports import Cells, Export, ExportRows
from headworks.connector_api.polling.lists import KEPWARE, KEPWARE_TYPES, skip_unsupported_kepware
from headworks.connectors.s7.variables import BLOCK_MAX, DEFAULT_LENGTH, width_of
from headworks.errors import Refused
from headworks.model.stage.specs import Address
lazy from headworks.connector_api.lists.sheets import read_sheet
lazy from headworks.tabular.layout import Sheet

_WINCC_RANGES = {
    "rawlow": "startvalueplc",
    "rawhigh": "endvalueplc",
    "scaledlow": "startvaluehmi",
    "scaledhigh": "endvaluehmi",
}
_WINCC_BLANKS = ("<no value>", "<internal tag>")
_TRUE = ("true", "1", "1.0", "yes", "wahr")
_FALSE = ("false", "0", "0.0", "no", "falsch", "")
_FLEXIBLE_COLUMNS = (
    "name,connection,address,datatype,length,array_count,acquisition_mode,acquisition_cycle,limit_1,limit_2,limit_3,"
    "limit_4,linear_scaling,end_value_plc,start_value_plc,end_value_hmi,start_value_hmi,start_value,id_tag,comment"
)
_ABSOLUTE_HINT = "set their access mode to absolute in WinCC, load the PLC's tag table, or read them with OPC UA"
_KEPWARE_ADDRESS = (
    r"(?:DB(?P<block>[0-9]+)[,.](?:DB)?|(?P<area>[IEQAMF]))(?P<kind>[A-Z]*)(?P<byte>[0-9]+)(?:\.(?P<last>[0-9]+))?"
    r"(?P<array>( ?\[[0-9]+\])*)"
)
_KEPWARE_KINDS = {  # the default type of each
    "": "BOOL", "X": "BOOL", "B": "BYTE", "BYTE": "BYTE", "C": "SINT", "CHAR": "SINT", "W": "WORD", "WORD": "WORD",
    "I": "INT", "INT": "INT", "D": "DWORD", "DWORD": "DWORD", "DI": "DINT", "DINT": "DINT", "REAL": "REAL",
    "LREAL": "LREAL", "STRING": "STRING",
}  # fmt: skip


def _convert_wincc(rows: ExportRows) -> None:
    for line, cells in list(rows.by_line.items()):
        cells.update({key: "" for key, cell in cells.items() if cell.lower() in _WINCC_BLANKS})
        address = re.sub(r"^(DB) ?([0-9]+) (?=DB)", r"\1\2.", cells.get("address", ""))  # as in WinCC flexible
        if cells.get("connection") == "" and not address:
            rows.skip(line, "they exist only in the HMI", "export the tags that have a connection")
        elif not address or re.search(r"\[|^DB_", address) or _is_set(rows, line, cells, "indirectaddressing"):
            rows.skip(line, "they have no fixed, absolute address", _ABSOLUTE_HINT)
        elif "bcd" in cells.get("coding", "").lower() or cells.get("arraycount", "") not in ("", "0", "1"):
            rows.skip(line, "arrays and BCD are not supported")
        else:
            cells["address"] = address
            length = cells.get("length", "").removesuffix(".0")
            if cells.get("datatype", "").lower() in ("string", "wstring") and length not in ("", str(DEFAULT_LENGTH)):
                cells["datatype"] += f"[{length}]"
            if _is_set(rows, line, cells, "linearscaling") and not cells.get("scale"):
                cells.update({key: cells.get(title, "") for key, title in _WINCC_RANGES.items()}, scale="linear")


def _is_set(rows: ExportRows, line: int, cells: Cells, key: str) -> bool:
    cell = cells.get(key, "")
    if cell.lower() not in (*_TRUE, *_FALSE):
        rows.findings.refuse(f"`{cell[:40]}` is neither True nor False", "correct it", line)
    return cell.lower() in _TRUE


def read_flexible(content: bytes, address: Address) -> tuple[Sheet, Export]:
    """WinCC flexible describes its columns in comments instead of a header."""
    options = {**address.options, "columns": _FLEXIBLE_COLUMNS}
    sheet = read_sheet(content, address._replace(options={"delimiter": "\\t", **options}), ())
    rows = [row for row in sheet.rows if not row.cells[0].startswith("#")]
    return sheet._replace(rows=rows), WINCC._replace(has_short_rows=True)


def _absolute(block: str, area: str, byte: str, bit: str, type_name: str) -> str:
    """A type that is too wide for a letter begins at bit 0."""
    width = width_of(type_name)
    start = f"DB{block}.DB{width or 'X'}" if block else f"{area}{width}"
    return f"{start}{byte}" if width else f"{start}{byte}.{bit or 0}"


def _convert_kepware(rows: ExportRows) -> None:
    """Kepware has its own notation, such as `DB1,REAL4`. Its `Char` is a number."""
    skip_unsupported_kepware(rows)
    for line, cells in list(rows.by_line.items()):
        written = cells.get("datatype", "").upper()
        if written == "CHAR":
            cells["datatype"] = "SINT"
        match = re.fullmatch(_KEPWARE_ADDRESS, cells.get("address", "").upper())
        if not match:
            continue
        if match["array"]:
            rows.skip(line, "whole arrays, BCD and dates are not supported")
            continue
        default = _KEPWARE_KINDS.get(match["kind"])
        if not default or (match["last"] and default not in ("BOOL", "STRING")):
            rows.skip(line, "only bits of bytes, numbers and S7 strings are supported")
            continue
        if default == "STRING":
            cells["datatype"] = f"STRING[{match['last'] or DEFAULT_LENGTH}]"
        elif written == "DEFAULT":
            cells["datatype"] = default
        elif default != "BOOL" and _is_misfit(KEPWARE_TYPES.get(written, written), default):
            rows.skip(line, "their type does not fit the width of their address", "correct one of them")
            continue
        if not re.fullmatch(r"(DB[0-9]+\.DB|[IEQAM])[XBWD]?[0-9.]+", match[0]):
            bit = (match["last"] or "").removeprefix("0") if default == "BOOL" else ""
            area = (match["area"] or "").replace("F", "M")
            cells["address"] = _absolute(match["block"], area, match["byte"], bit, default)


def _is_misfit(type_name: str, default: str) -> bool:
    """An 8-byte type or a string may also start at a byte address."""
    if type_name in ("STRING", "LREAL", "LINT", "LWORD"):
        return width_of(default) in ("W", "D")
    return width_of(type_name) not in ("", width_of(default))


def _convert_block(rows: ExportRows) -> None:
    """The editor shows `BYTE.BIT` for each variable, counted from the start of the block."""
    block = rows.options.get("db", "")
    if not re.fullmatch("[0-9]{1,5}", block) or not 0 < int(block) <= BLOCK_MAX:
        hint = "add the number of the block, as in `db=1`, or add `map=TITLE:address`"
        raise Refused("it has offsets in a data block instead of addresses", hint=hint)
    for line, cells in list(rows.by_line.items()):
        written = (cells.get("datatype") or cells.get("datentyp") or cells.get("type") or "").upper()
        type_name = KEPWARE_TYPES.get(written, written)
        match = re.fullmatch("([0-9]{1,5})(?:[.,]([0-7]))?", cells.get("offset", ""))
        if not written and match:
            rows.skip(line, "they have no type", "fill it in")
        elif not written:  # a section, such as `Static`
            del rows.by_line[line]
        elif not match:
            rows.skip(line, "they have no offset", "turn off optimized block access, and compile the block")
        elif type_name != "BOOL" and match[2] not in (None, "0"):
            rows.findings.refuse("only a Bool can have a bit in its offset", "correct it", line)
            del rows.by_line[line]
        else:
            cells["address"] = _absolute(block, "", match[1], match[2], type_name)


WINCC = Export(
    "WinCC export",
    titles="accessmethod|acquisitionmode|linearscaling",
    convert=_convert_wincc,
    ignored="plctag|hmidatatype|length|arraycount|coding|accessmethod|indirectaddressing|indextag|idtag|persistency"
    "|linearscaling|(start|end|substitute)value.*|(displayname|acquisition|limit|gmp|confirmation|mandatory).*"
    "|requiredfunctionrights|scope",
)
EXPORTS = (
    WINCC,
    KEPWARE._replace(convert=_convert_kepware),
    Export(
        "data block",
        titles="offset",
        unless="address|addr|adresse|logicaladdress|logischeadresse|operand",
        convert=_convert_block,
        ignored="offset|startvalue|startwert|retain|remanenz|setpoint|einstellwert|supervision|.*hmi.*",
        has_short_rows=True,
    ),
)
