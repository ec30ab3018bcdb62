"""Resolves the address notations of register maps. Pure. Read next: `list_types.py`.

An address that is off by one usually reads a plausible value. So the numbering must follow from the notation, from the
list as a whole, or from the option `base`.
"""

import re
from collections.abc import Collection
from typing import NamedTuple

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.exports import CONFIRM_HINT
from headworks.connector_api.lists.formats import ListTable
from headworks.connector_api.lists.titles import is_hex_title
from headworks.errors import Refused

MODICON = "modicon"
_BY_PREFIX = {0: "coil", 1: "discrete", 3: "input", 4: "holding"}
_BY_FUNCTION = {1: "coil", 2: "discrete", 3: "holding", 4: "input"}
_WRITE_FUNCTIONS = {5, 6, 10, 15, 16, 22, 23}  # 10 is 16 in hexadecimal
_TABLE_NAMES = {
    "holding": "holding|hold|hr|4x+",
    "input": "input|ir|3x+",
    "coil": "coils?|coilstatus|discreteoutputs?|0x+",
    "discrete": "discrete|discreteinputs?|inputstatus|di|1x+",
}
_HEADINGS = {
    "holding": r"holding|halteregister|\b4x+\b",
    "input": r"input.?reg|eingangsregister|\b3x+\b",
    "coil": r"coils|coil.status",
    "discrete": r"discrete|input.status",
}
_HEADING_FUNCTIONS = re.compile(
    r"\b(?:fc|fun[ck](?:tions?)?(?:\W{0,2}codes?)?)\W{0,3}((?:(?:0x)?[0-9]{1,2}h?\b(?:[ ,/&]|or|and){0,4}){1,8})"
)
_BOOLEAN = re.compile("bool|bit$|binary|digital", re.IGNORECASE)
_RANGE = re.compile(r"(\w+) ?(?:[-~–]|\.\.) ?(\w+)")
_NOTATION = re.compile(
    r"(?:0x(?P<hex>[0-9a-f]{1,8})|(?P<suffixed>[0-9a-f]{1,5}) ?h|(?:(?P<prefix>[134])x)?(?P<digits>[0-9]{1,9}))"
    r"(?:\.(?P<bit>[0-9]{1,2}))?"
)


class _Reference(NamedTuple):
    """An address as it is written."""

    text: str
    number: int
    is_hex: bool
    prefix: int | None  # the table's digit in 4x0001 and 400001
    bit: str | None

    @property
    def is_plain(self) -> bool:
        return not self.is_hex and self.prefix is None

    @property
    def looks_modicon(self) -> bool:
        return len(self.text) == 5 and self.number // 10_000 in _BY_PREFIX and self.number % 10_000 > 0


def resolve_addresses(table: ListTable) -> None:
    """Set `table` and `address`, and `bit` and `span` where the address has them. A row with an error has no table."""
    _strip_fractions(table)
    _check_inputs(table)
    has_prefixes = any(re.match("[134][xX]", cell) for cell in table.cells("address"))
    has_six_digits = any(re.match("[134][0-9]{5}", cell) for cell in table.cells("address"))
    references = {}
    tables = {}
    for line, row in list(table.rows.items()):
        if _is_write_only(row):
            table.findings.warn("tags are skipped because they are write-only", CONFIRM_HINT, line)
            del table.rows[line]
            continue
        with table.findings.at(line):
            tables[line] = _declared_table(table, row)
        with table.findings.at(line):
            references[line] = _reference_of(table, row, has_prefixes, has_six_digits)
        row["table"] = None
    _check_headings(table, {line for line, name in tables.items() if not name})
    base = table.options.get("base") or _infer_base(table, references.values())
    if base == "1":
        _check_single_radix(table, references.values())
    if base != MODICON:
        _check_radix(table, references.values())
    for line in sorted(references.keys() & tables.keys()):
        with table.findings.at(line):
            _resolve(table, table.rows[line], references[line], tables[line], base)


def _strip_fractions(table: ListTable) -> None:
    """In a list without Booleans, a `.0` after every address is a number format rather than bit 0."""
    has_booleans = any(_BOOLEAN.match(cell) for cell in table.cells("type"))
    if not has_booleans and all(re.search(r"\.00?$", row.get("address") or "") for row in table.rows.values()):
        for row in table.rows.values():
            row["address"] = row["address"].rpartition(".")[0] or "0"


def _check_inputs(table: ListTable) -> None:
    """Vendors also write `Input` for discrete inputs. It means registers if the list uses it for numbers too."""
    inputs = {line: row for line, row in table.rows.items() if re.fullmatch("(?i)inputs?", row.get("table") or "")}
    booleans = {line: row for line, row in inputs.items() if _BOOLEAN.match(row.get("type") or "")}
    is_spelled_out = any(re.search(_HEADINGS["input"], cell.lower()) for cell in table.cells("table"))
    if not is_spelled_out and (table.is_native or len(booleans) < len(inputs)):
        return
    for line, row in booleans.items():
        if not (row.get("bit") or row.get("function") or "." in (row.get("address") or "")):
            message = "a Boolean in the table `Input` could be a discrete input or an input register"
            table.findings.refuse(message, "write `Discrete input` or `Input register`", line)


def _check_headings(table: ListTable, undeclared: set[int]) -> None:
    """On the lines that declare no table, the option must not override a heading such as `Input registers`."""
    if "table" not in table.options:
        return
    headings = {0: table.sheet_name, **table.headings}
    conflict = None  # the line of the current heading, if it contradicts the option
    for line in sorted(headings.keys() | undeclared):
        if names := _tables_in_heading(headings.get(line, "").lower()):
            conflict = None if table.options["table"] in names else line
        elif conflict is not None and line in undeclared:
            subject = "the heading" if conflict else f"the sheet `{table.sheet_name[:80]}`"
            hint = "correct the option, add a column `table`, or omit the section with `skip`"
            table.findings.refuse(f"{subject} names another table than the option `table`", hint, conflict)


def _tables_in_heading(heading: str) -> set[str]:
    codes = _function_codes(" ".join(_HEADING_FUNCTIONS.findall(heading)))
    names = {name for name, pattern in _HEADINGS.items() if re.search(pattern, heading)}
    return names | {name for code, name in _BY_FUNCTION.items() if code in codes}


def _check_single_radix(table: ListTable, references: Collection[_Reference]) -> None:
    """Vendors often count decimal register numbers from 1, but hexadecimal addresses from 0."""
    if {reference.is_hex for reference in references} == {True, False}:
        message = "`base=1` could apply to all addresses or only to the decimal ones"
        table.findings.refuse(message, "write all addresses in decimal, or all in hexadecimal")


def _is_write_only(row: Row) -> bool:
    functions = _function_codes(row.get("function") or "")
    if functions and functions <= _WRITE_FUNCTIONS:
        return True
    return bool(re.fullmatch("wo|write.?only", row.get("access") or "", re.IGNORECASE))


def _function_codes(cell: str) -> set[int]:
    words = re.findall(r"\b(?:fc?)?(?:0x([0-9a-f]{1,2})|([0-9a-f]{2})h|([0-9]{1,2}))\b", cell.lower())
    return {int(decimal) if decimal else int(prefixed or suffixed, 16) for prefixed, suffixed, decimal in words}


def _declared_table(table: ListTable, row: Row) -> str | None:
    names = {_table_in(table, column, row[column]) for column in ("table", "function") if row.get(column)}
    if len(names) > 1:
        raise Refused("the function code does not match the table")
    return names.pop() if names else None


def _table_in(table: ListTable, column: str, cell: str) -> str:
    word = re.sub(r"modbus|read|registers?|[\W_]", "", cell.lower())
    for name, pattern in _TABLE_NAMES.items():
        if re.fullmatch(pattern, word):
            return name
    title = table.titles[column]
    codes = _function_codes(cell) - _WRITE_FUNCTIONS
    if codes == {3, 4} or (len(codes) == 1 and codes <= _BY_FUNCTION.keys()):
        if column == "function" or word.startswith("f"):
            return _BY_FUNCTION[min(codes)]
        hint = f"add `map={title}:function` if 3 means holding registers; otherwise write 3x and 4x"
        raise Refused(f"the column `{title}` could hold function codes or Modicon prefixes", hint=hint)
    hint = f"use {', '.join(_TABLE_NAMES)} or a function code from 1 to 4, or add `map={title}:other`"
    raise Refused(f"`{title}` is not a Modbus table", hint=hint)


def _reference_of(table: ListTable, row: Row, has_prefixes: bool, has_six_digits: bool) -> _Reference:
    column = "address" if row.get("address") else "hex_address"

    def parse(text: str) -> _Reference:
        reference = _parse(table, column, text)
        if has_prefixes and re.fullmatch("0x[0-9]+", text) and column == "address":  # a coil among 4x0001
            return reference._replace(number=int(text[2:]), is_hex=False, prefix=0)
        if reference.is_plain and len(reference.text) == 6 and (has_six_digits or reference.number >= 100_000):
            return reference._replace(number=reference.number % 100_000, prefix=reference.number // 100_000)
        return reference

    if not (match := _RANGE.fullmatch(row[column])):
        return parse(row[column])
    first, last = map(parse, match.groups())
    if last.number < first.number:
        hint = "write both addresses in full, the lower one first; if it holds the low word, use the order CDAB"
        raise Refused("the range of addresses is descending", hint=hint)
    row["span"] = last.number - first.number + 1
    return first


def _parse(table: ListTable, column: str, text: str) -> _Reference:
    if column == "hex_address" and re.fullmatch("[0-9a-fA-F ]+", text):
        text = "0x" + text.replace(" ", "")
    if not (match := _NOTATION.fullmatch(text.lower())):
        title = table.titles[column]
        hint = f"write 100, 0x64, 64H or 40101; if the whole column is hexadecimal, add `map={title}:hex_address`"
        raise Refused(f"`{title}` is not a valid address", hint=hint)
    hex_digits = match["hex"] or match["suffixed"]
    number = int(hex_digits, 16) if hex_digits else int(match["digits"])
    prefix = int(match["prefix"]) if match["prefix"] else None
    return _Reference(text.partition(".")[0], number, bool(hex_digits), prefix, match["bit"])


def _infer_base(table: ListTable, references: Collection[_Reference]) -> str:
    """The numbering of plain decimal addresses. After an error it is a stand-in, for the remaining checks."""
    plain = [reference for reference in references if reference.is_plain]
    if not plain:
        return "0"
    if "respect_data_type" in table.other_titles:  # an export of Kepware
        return MODICON
    title = table.titles["address"]
    numbers = {reference.number for reference in plain}
    if all(reference.looks_modicon for reference in plain) and max(numbers) > 10_000:
        hint = "add `base=modicon` if 40001 is address 0, `base=1` if it is 40000 (SunSpec), or `base=0` if it is 40001"
        if table.is_native or not numbers & {30_001, 40_001}:
            table.findings.refuse(f"the column `{title}` could hold addresses or Modicon numbers", hint)
        else:
            table.findings.warn(f"the column `{title}` is read as Modicon numbers", hint)
        return MODICON
    if len(plain) < len(references) and any(reference.prefix is not None for reference in references):
        hint = "add `base=modicon` if a spreadsheet has removed leading zeros, as from coil 000001"
        table.findings.refuse(f"the column `{title}` mixes Modicon numbers and plain ones", hint)
        return MODICON
    if not table.is_native and 0 not in numbers and not table.cells("hex_address"):
        hint = "add `base=0` if they are sent as written, `base=1` if 1 is sent as 0, or `base=modicon` if 40001 is"
        table.findings.refuse(f"the addresses in the column `{title}` could count from 0 or from 1", hint)
    return "0"


def _check_radix(table: ListTable, references: Collection[_Reference]) -> None:
    plain = [reference for reference in references if reference.is_plain]
    is_padded = any(re.fullmatch("0[0-9]{3}", reference.text) for reference in plain)
    title = table.titles.get("address", "")
    is_stated = "address" in table.mapped or "dec" in title or "hex_address" in table.titles
    if plain and is_hex_title(title):
        table.findings.refuse(f"the column `{title}` has a hexadecimal title", f"use `map={title}:hex_address`")
    elif is_padded and not is_stated and any(reference.number > 9 for reference in plain):
        hint = f"add `map={title}:hex_address`, or `map={title}:address` for decimal"
        table.findings.refuse(f"the column `{title}` could be hexadecimal or decimal", hint)


def _resolve(table: ListTable, row: Row, reference: _Reference, declared: str | None, base: str) -> None:
    prefix, number = reference.prefix, reference.number
    if reference.is_plain and base == MODICON:
        prefix, number = (0, number) if len(reference.text) == 6 else divmod(number, 10_000)
    if prefix is None:
        address = number - 1 if base == "1" else number
        name = declared or table.options.get("table")
    else:
        address = number if table.options.get("base") == "0" else number - 1
        name = _BY_PREFIX.get(prefix)
        if not name or (declared or table.options.get("table", name)) != name:
            raise Refused(
                "the first digit of the Modicon number does not match a table of the row", hint="check `base`"
            )
    if not name:
        hint = "add `table=holding` or `table=input`, or `map=TITLE:function` for a column of function codes"
        raise Refused("the row has no `table`", hint=hint)
    if address < 0:
        raise Refused("there is no register 0 in a list that counts from 1", hint="check `base`")
    if row.get("address") and row.get("hex_address"):
        first_hex = re.split("[-~–]", row["hex_address"])[0].strip()
        if _parse(table, "hex_address", first_hex).number not in (address, reference.number):
            raise Refused("the decimal and the hexadecimal address differ", hint="check `base`")
    is_unchanged = prefix is None and address == number and re.fullmatch("0x[0-9a-fA-F]+|[0-9]+", reference.text)
    row.update(table=name, address=reference.text if is_unchanged else str(address), start=address)
    row["bit"] = reference.bit or row.get("bit")
