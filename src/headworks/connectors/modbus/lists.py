"""The columns of Modbus device lists and register maps. Pure. Read next: `fields.py`."""

import re

from headworks.connector_api.lists.device_lists import DEVICE_COLUMNS, Row
from headworks.connector_api.lists.exports import ExportRows
from headworks.connector_api.lists.formats import HostsFormat, ListTable, Lookalike, TagsFormat
from headworks.connector_api.polling.addresses import is_list
from headworks.connector_api.polling.fields import RESERVED
from headworks.connector_api.polling.lists import KEPWARE, scaling_words, skip_unsupported_kepware
from headworks.connectors.modbus.addresses import device_address
from headworks.connectors.modbus.fields import COUNT_MAX
from headworks.connectors.modbus.list_addresses import MODICON, resolve_addresses
lazy from headworks.connectors.modbus.list_types import resolve_types  # compiles many patterns

_UNIT_ID_TITLES = ("unitid", "slave", "slave_id", "slaveid", "unit")
_REGISTER_TITLES = {
    "table": "register_type reg_type modbus_type object_type register_table modbus_table memory_area",
    "function": "function_code fc func func_code function_codes modbus_function read_function funktionscode",
    "address": "register registers reg register_address reg_address reg_addr modbus_address modbus_register "
    "register_number register_no start_address start_register address_dec address_decimal decimal_address dec",
    "hex_address": "address_hex addr_hex register_hex register_address_hex start_address_hex hex",
    "type": "size_of_variable",
    "count": "size length len words quantity register_count number_of_registers num_registers",
    "order": "byte_order word_order endianness endian",
    "bit": "bit_number bit_position bit_index bit_offset",
    "access": "client_access r_w read_write",
    "unit_id": "slave slave_id slave_address",
}


def _normalize(table: ListTable) -> None:
    resolve_addresses(table)
    resolve_types(table)
    is_as_written = table.is_native and table.options.get("base", "0") == "0"
    if table.cells("sf") and not is_as_written and "sf" not in table.mapped:
        hint = "add `map=sf:sf` for the protocol addresses of scale factors, `map=sf:exponent` or `map=sf:scale`"
        table.findings.refuse("the column `sf` could hold addresses or factors", hint)


def _convert_kepware(rows: ExportRows) -> None:
    """The address of an array ends like `[4]`, and that of a string like `.10H`."""
    skip_unsupported_kepware(rows)
    for line, cells in list(rows.by_line.items()):
        if re.search(r"(?i)(\]|\.[0-9]+[HLDE])$", cells.get("address", "")):
            rows.skip(line, "Kepware's arrays and strings are not supported", "write those that you need into `fields`")


def _register(row: Row) -> Row:
    """Translate the columns into the syntax of `fields`."""
    words = [row["table"].lower(), row["address"], (row.get("type") or "").lower(), (row.get("order") or "").upper()]
    words += scaling_words(row)
    words += [f"{option}={row[option]}" for option in ("null", "sf") if row.get(option)]
    if row.get("unit_id"):
        words.append(f"unit={row['unit_id']}")
    return {"name": row["name"], "register": " ".join(filter(None, words)), "unit": row.get("unit")}


HOSTS = HostsFormat(
    columns=DEVICE_COLUMNS,
    titles={"unit_id": " ".join(_UNIT_ID_TITLES)},
    lookalikes=(
        Lookalike(
            r"modbus|slave|unit|station|node|drop|rtu|ad+r|(^|_|device|server|bus|mb|^u)id$",
            ("unit_id",),
            r"\d{1,3}(\.0)?|0x\w+|#.*",
        ),
        Lookalike(r"(slave|unit|id|ad+r).*hex", ("unit_id",), r"(?i)[0-9a-f]{1,2}h?"),
    ),
    is_list=is_list,
    example="modbus://*/1",
    locate=device_address,
    identity="host, port and `unit_id`",
    reserved=RESERVED,
    path_column="unit_id",
)
TAGS = TagsFormat(
    columns=("name", "table", "address", "type", "order", "scale", "offset", "null", "sf", "unit", "description"),
    required=("name", "table", "address"),
    alternatives={"table": (), "address": ("address", "hex_address")},
    titles=_REGISTER_TITLES,
    contents={"table": r"(?i)(modbus_|read_)?(holding|input|coil|discrete)(.?(register|input))?s?"},
    lookalikes=(
        Lookalike(r"slave|^drop|(modbus|device|station|server|unit)_?id", ("unit_id",), r"\d{1,3}|(0x)?\d[\dA-Fa-f]"),
        Lookalike(r"swap|endian|(byte|word)_?order", ("order",)),
        Lookalike(r"(^|_)(un)?sign(ed)?($|_)|mask", ()),
        Lookalike(r"fun[ck]|^fc", ("function", "table"), r"(0x)?0?[1-4]\b.*"),
        Lookalike(r"", ("table", "function"), r"(?i)(\w+_)?(holding|(holding|input).?registers?)"),
    ),
    options={"table": tuple(COUNT_MAX), "base": ("0", "1", MODICON), "first_bit": ("0", "1"), "types": ()},
    location_columns=("unit_id", "table", "address", "type"),
    exports=(KEPWARE._replace(convert=_convert_kepware, ignored="respectdatatype|scanrate|scaleddatatype"),),
    normalize=_normalize,
    translate=_register,
    definition="register",
)
