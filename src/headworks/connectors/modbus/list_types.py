"""Resolves the type names, lengths, bits and byte orders of register maps. Pure. Runs after `list_addresses.py`."""

import re
from collections.abc import Mapping
from itertools import pairwise

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.formats import ListTable
from headworks.connector_api.lists.type_names import apply_mapping, type_mappings
from headworks.connectors.modbus.fields import BIT_TABLES, FORMATS, ORDERS
from headworks.errors import Refused

_SPELLINGS = {  # without spaces and punctuation; N is the number of bits
    "uint": "(u|uint|unsigned|unsignedint|unsignedinteger|bitfield|bitmap|enum|acc)N(bit)?|intNu"
    "|N(bit)?(u|uint|unsigned|unsignedint|unsignedinteger)",
    "int": "(s|i|int|sint|signed|signedint|signedinteger)N(bit)?|intNs|N(bit)?(s|signed|signedint|signedinteger)",
    "float": "(f|fp|float|real)N(bit)?|N(bit)?(float|real|floatingpoint)",
}
_NAMES = {
    "uint16": "word|ushort|unsignedshort",
    "int16": "short|signedshort|sunssf",
    "uint32": "dword|udint|ulong|unsignedlong",
    "int32": "dint|long|signedlong",
    "uint64": "qword|lword|ulint",
    "int64": "lint|llong",
    "float32": "float|real|single|ieee754|ieeefloat",
    "float64": "double|lreal",
    "bool": "bool|boolean|bit|binary|digital|coil",
    "string": "string|str|ascii|utf8|text",
    "int": "int|signed|signedint|signedinteger",  # these two need a length
    "uint": "uint|unsigned|unsignedint|unsignedinteger",
}
_TYPES = [
    (name, re.compile(rf"(?:{pattern})t?(?P<order>be|sw|abcd|cdab|badc|dcba)?"))
    for name, pattern in [*_NAMES.items(), *((name, _SPELLINGS[name[:-2]].replace("N", name[-2:])) for name in FORMATS)]
]
_BYTES = {f"{name}16": f"(?:{_SPELLINGS[name].replace('N', '8')})t?" for name in ("uint", "int")}
_ORDER_SUFFIXES = {"be": "ABCD", "sw": "CDAB"}


def resolve_types(table: ListTable) -> None:
    """Set `type` and `order` in the syntax of `fields`, and remove the rows with errors."""
    mappings = type_mappings(table.options)
    _check_type_columns(table, mappings[""]["type"].lower() if "" in mappings else "")
    named = {}
    for line, row in table.rows.items():
        with table.findings.at(line):
            _name_type(table, row, mappings)
            if row["table"]:
                named[line] = row
    per_register = _count_per_register(table, named)
    first_bit = _first_bit(table, named)
    distances = _distances(named)
    counts_registers = any(row.get("length", -1) == distances.get(line) for line, row in named.items())
    table.rows = {}
    for line, row in named.items():
        with table.findings.at(line):
            if row["table"] in BIT_TABLES:
                row["type"] = None if row["type"] == "bool" else row["type"]
            elif row["bit"]:
                row["type"] = _bit_type(row, first_bit)
            else:
                row["type"] = _sized_type(table, row, per_register, counts_registers)
            if not table.is_native and line in distances and _width(row["type"]) > distances[line]:
                raise Refused("the value overlaps the next address", hint="correct its type, or omit a row with `skip`")
            table.rows[line] = row


def _check_type_columns(table: ListTable, default: str) -> None:
    """Registers without a type must not get the `default` while another column states theirs. Raises Refused."""
    untyped = [line for line, row in table.rows.items() if not row.get("type") and row["table"] not in BIT_TABLES]
    columns = dict(table.unused_cells)
    if "count" in table.titles:  # a column Size may have cells such as `s16`
        columns[table.titles["count"]] = {line: row["count"] or "" for line, row in table.rows.items()}
    for title, cells in columns.items():
        stated = [_numeric_type(cells[line]) for line in untyped if cells[line].strip("-")]
        names = [name for name in stated if name]
        if 2 * len(names) > len(stated) and not all(default.startswith(name) for name in names):
            hint = f"add `map={title}:type`; if it does not describe the registers, add `map={title}:other`"
            raise Refused(f"the column `{title}` seems to hold the types", hint=hint)


def _numeric_type(cell: str) -> str:
    """Empty for any other text. A byte counts as the register that it could fill."""
    word = re.sub(r"[\s_()-]", "", cell.lower())
    name = next((name for name, pattern in _TYPES if pattern.fullmatch(word)), _widened(word))
    return "" if name in ("bool", "string") else name


def _widened(word: str) -> str:
    """The 16-bit type with the sign of an 8-bit type; empty for any other."""
    return next((name for name, pattern in _BYTES.items() if re.fullmatch(pattern, word)), "")


def _name_type(table: ListTable, row: Row, mappings: Mapping[str, re.Match[str]]) -> None:
    text = written = (row.get("type") or "").lower()
    if (mapping := mappings.get(written)) and (written or row["table"] not in BIT_TABLES):
        text = apply_mapping(table, row, mapping).lower()
    row["order"] = _order(table, row.get("order") or "")
    word = re.sub(r"[\s_()-]", "", text)
    if not text or (re.fullmatch("(bit|string)(0|[1-9][0-9]{0,2})", text) and (table.is_native or mapping)):
        row["type"] = text
    elif row["table"] in BIT_TABLES and word in ("u8", "uint8", "byte"):
        row["type"] = "bool"
    elif match := re.fullmatch("(?:bool|boolean)?bit(0?[0-9]|1[0-5])", word):
        row.update(type="bool", bit=match[1])
    elif match := re.fullmatch(r"(?:string|str|ascii|char)\[?([0-9]{1,3})\]?", word):
        row.update(type="string", length=int(match[1]))
    else:
        row["type"], order = _known_type(word, written)
        if order and row["order"] not in ("", order):
            raise Refused("the type and the byte order contradict each other")
        row["order"] = order or row["order"]
    row["written_type"] = written[:40]


def _known_type(word: str, written: str) -> tuple[str, str]:
    for name, pattern in _TYPES:
        if match := pattern.fullmatch(word):
            suffix = match["order"] or ""
            return name, _ORDER_SUFFIXES.get(suffix, suffix.upper())
    if "bcd" in word:
        raise Refused("BCD is not supported", hint="omit these rows with `skip`")
    if widened := _widened(word):
        hint = f"add `types={written[:40]}:{widened}` if the value fills its register, or omit these rows with `skip`"
        raise Refused(f"the type `{written[:40]}` is smaller than a register", hint=hint)
    hint = f"add `types={written[:40]}:TYPE` with a type from the device's manual, such as int16, or use `skip`"
    raise Refused(f"unknown type `{written[:40]}`", hint=hint)


def _order(table: ListTable, cell: str) -> str:
    """Vendors disagree on whether `little-endian` and `swapped` refer to bytes or registers."""
    order = re.sub(r"[\s_-]", "", cell.upper())
    if order and order not in ORDERS:
        title = table.titles["order"]
        hint = f"use {', '.join(ORDERS)}, or add `map={title}:other` and set `order` in `from`"
        raise Refused(f"`{cell[:40]}` in the column `{title}` is not a definite byte order", hint=hint)
    return order


def _width(kind: str | None) -> int:
    """The number of registers, or 0 if the type does not determine it."""
    if kind and kind in FORMATS:
        return int(kind[-2:]) // 16
    return int(match[1]) if (match := re.fullmatch("string([0-9]+)", kind or "")) else 0


def _count(row: Row) -> int:
    return int(row["count"]) if re.fullmatch("[0-9]{1,4}", row.get("count") or "") else 0


def _count_per_register(table: ListTable, rows: Mapping[int, Row]) -> int:
    """1 if `count` is in registers, 2 if in bytes and 16 if in bits; 0 if neither the title nor a row shows it."""
    if "count" in table.mapped or re.search("reg|word", table.titles.get("count", "")):
        return 1
    ratios = [_count(row) / _width(row["type"]) for row in rows.values() if row["type"] in FORMATS]
    usual = max((1, 2, 16), key=ratios.count)
    return usual if usual in ratios else 0


def _distances(rows: Mapping[int, Row]) -> dict[int, int]:
    """For each line, the number of registers up to the next address of its table."""
    positions = {line: ((row.get("unit_id") or "", row["table"]), row["start"]) for line, row in rows.items()}
    following = {
        this: after[1] - this[1] for this, after in pairwise(sorted(set(positions.values()))) if this[0] == after[0]
    }
    return {line: following[position] for line, position in positions.items() if position in following}


def _first_bit(table: ListTable, rows: Mapping[int, Row]) -> int:
    bits = {row["bit"].lstrip("0") or "0" for row in rows.values() if row["bit"]}
    seen = set()
    for line, row in rows.items():
        if row["bit"] == "1":
            if (position := (row.get("unit_id"), row["table"], row["start"])) in seen:
                hint = "a spreadsheet turns 40001.10 into 40001.1; format the column as text"
                table.findings.refuse("bit 1 of a register is listed twice", hint, line)
            seen.add(position)
    if "first_bit" in table.options:
        return int(table.options["first_bit"])
    if bits and "0" not in bits and "respect_data_type" not in table.other_titles:
        hint = "add `first_bit=0` or `first_bit=1`, the number of the least significant bit"
        table.findings.refuse("the bits could count from 0 or from 1", hint)
        return 1
    return 0


def _bit_type(row: Row, first_bit: int) -> str:
    if row["type"] not in ("", "bool"):
        raise Refused("the row has a bit number, but its type is not Boolean", hint="remove one of them")
    if not re.fullmatch("[0-9]{1,2}", row["bit"]) or int(row["bit"]) - first_bit not in range(16):
        raise Refused(f"the bit must be a number from {first_bit} to {first_bit + 15}")
    return f"bit{int(row['bit']) - first_bit}"


def _sized_type(table: ListTable, row: Row, per_register: int, counts_registers: bool) -> str:
    """`counts_registers` is whether the addresses show that the 8 in `string[8]` is in registers."""
    kind: str = "uint16" if row["type"] == "bool" else row["type"]  # devices differ in the bits that they set
    if not kind:
        hint = "add `map=TITLE:type` for a column of types, or `types=:uint16` if all these rows have that type"
        raise Refused("a register needs a type", hint=hint)
    registers = row.get("span", -(-_count(row) // per_register) if per_register else 0)
    if kind == "string" and (length := registers or (counts_registers and row.get("length"))):
        return f"string{length}"
    if kind in ("int", "uint") and registers in (1, 2, 4):
        return f"{kind}{16 * registers}"
    if kind in ("string", "int", "uint"):
        example = "string8` for 8 registers" if kind == "string" else f"{kind}16`"
        hint = f"define it with an option such as `types={row['written_type']}:{example}"
        raise Refused(f"the size of the type `{row['written_type']}` is ambiguous", hint=hint)
    if registers and _width(kind) not in (0, registers):
        if "span" in row:
            raise Refused("the range of addresses does not match the size of the type", hint="correct one of them")
        title = table.titles["count"]
        raise Refused(f"`{title}` does not match the size of the type", hint=f"correct it, or add `map={title}:other`")
    return kind
