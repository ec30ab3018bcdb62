"""Turns the many ways to write a scale into the numbers `scale` and `offset`.

Vendors use one title for a multiplier, a divisor and a power of ten, so the cells or the user must settle its meaning.
"""

import re
from collections import Counter
from contextlib import suppress
from decimal import Decimal

from headworks.connector_api.lists.device_lists import Row, plain_cell
from headworks.connector_api.lists.formats import ListTable, Lookalike
from headworks.connector_api.lists.units import split_unit
from headworks.errors import Refused
from headworks.tabular.columns import possible_numbers

EXPONENT_MAX = 18
_FACTORS = ("scale", "divisor", "exponent", "decimals")
_RANGES = ("raw_low", "raw_high", "scaled_low", "scaled_high")
SCALING_COLUMNS = (*_FACTORS, *_RANGES, "negate", "fixed_point")
FIXED_POINT = re.compile("FIX ?([0-9])", re.IGNORECASE)
SCALING_TITLES = {
    "scale": "factor multiplier resolution scale_factor scaling scaling_factor gain faktor",
    "divisor": "divider division_factor divide_by",
    "decimals": "decimal_places",
    "raw_low": "raw_min",
    "raw_high": "raw_max",
    "scaled_low": "scaled_min eng_min eng_low eu_min",
    "scaled_high": "scaled_max eng_max eng_high eu_max",
    "negate": "negate_value",
}
SCALING_LOOKALIKES = (
    Lookalike(
        r"s[ck]al(?!ed_data)|fa[ck]tor|gain|mult|(^|_)(div|ratio)|coef|resol|precis|accura|weight", _FACTORS, r".*\d.*"
    ),
    Lookalike(r"", ("fixed_point",), r"FIX ?[1-9]"),
    Lookalike(r"format", ("fixed_point",), r"TEMP"),
    Lookalike(r"offset|bias|intercept", ("offset",), r".*[1-9].*"),
    Lookalike(r"^slope$", _FACTORS, r".*\d.*"),
    Lookalike(r"s[ck]al(?!ed_data)", _FACTORS, r"(?i)true|yes|wahr|ja|linear"),
    Lookalike(r"(min|low?|zero)_?raw|raw_?(lo$|zero)", ("raw_low", *_FACTORS), r".*\d.*"),
    Lookalike(r"(max|hi|high|full)_?raw|raw_?(hi$|full)", ("raw_high", *_FACTORS), r".*\d.*"),
    Lookalike(r"formula|conver|transform|equation", ()),
)
_OPERATION = re.compile(
    r"(?:(?P<divide>1? ?[/÷])|(?P<multiply>[*x\u00d7])|(?P<power>10\^))? ?(?P<number>.*)", re.I | re.S
)
_SCALED_RANGE = r"(eu|egu|eng|engineering|scaled)_?(hi|max|full)|(hi|high|max)_?(eu|egu|eng|scaled)"
_FLOAT_TYPE = re.compile("float|real|double|f32|f64", re.IGNORECASE)
_UNSCALED_FORMAT = re.compile("RAW|ENUM|TAGLIST|DT|TM|DURATION|DAUER|FW|HW|REV|IP4|UTF-?8|FUN[CK]TION_SEC")


def resolve_scaling(table: ListTable) -> None:
    """Replace `scale` and `offset` in each row. After an error, a row is left unscaled for the remaining checks."""
    table.decimal_marks = table.options.get("decimal") or _decimal_marks(table)
    _check_meaning(table)
    _check_offsets(table)
    _check_ranges(table)
    for line, row in table.rows.items():
        scale, offset = Decimal(1), Decimal(0)
        with table.findings.at(line):
            scale, offset = _scaling(table, line, row)
        row.update(scale=plain_cell(scale), offset=plain_cell(offset))


def check_resolutions(table: ListTable) -> None:
    """The resolution of a float is usually its precision. This runs after `normalize`, which resolves the types."""
    if table.titles.get("scale") != "resolution" or "scale" in table.mapped:
        return
    for line, row in table.rows.items():
        if row["scale"] != 1 and _FLOAT_TYPE.match(row.get("type") or ""):
            hint = "clear these cells, or add `map=resolution:scale` (all rows) or `map=resolution:other` (none)"
            table.findings.refuse("the `resolution` of a float could be its scale or only its precision", hint, line)


def _decimal_marks(table: ListTable) -> str:
    """A cell such as `0,1` settles what `1,125` means."""
    cells = {cell for column in (*SCALING_COLUMNS, "offset") for cell in table.cells(column)}
    if table.delimiter in ("", ",") and not any("," in cell for cell in cells):
        return "."
    if not table.delimiter:  # numeric cells of a workbook have a point, whatever its text cells have
        return ".,"
    numbers = [cell for cell in cells if possible_numbers(cell, ".,")]
    return "".join(mark for mark in ".," if all(possible_numbers(cell, mark) for cell in numbers)) or ".,"


def _check_meaning(table: ListTable) -> None:
    title = table.titles.get("scale")
    has_operator = bool(re.search("[÷/^%]", table.written_titles.get("scale", "")))
    if "scale" in table.mapped or (title in (None, "multiplier", "resolution") and not has_operator):
        return
    factors = []
    has_times_ten = False  # `x10` can also describe the raw value
    for cell in table.cells("scale"):
        with suppress(Refused):
            factors.append(factor := _factor(table, "scale", cell))
            has_times_ten |= factor > 1 and cell[0] in "*xX\u00d7"
    factors = [factor for factor in factors if factor != 1]
    if not factors:
        return
    could_be_exponents = min(factors) <= 0 and all(factor == int(factor) for factor in factors)
    is_mostly_large = 2 * sum(abs(factor) > 1 for factor in factors) >= len(factors)
    is_documented = table.is_native and title in ("scale", "factor")
    is_vague = has_operator or title == "gain"
    if could_be_exponents or has_times_ten or is_vague or (is_mostly_large and not is_documented):
        hint = f"add `map={title}:scale` to multiply, `map={title}:divisor` or `map={title}:exponent`"
        if has_times_ten:
            hint += "; use `divisor` if `*10` means that the device sends 450 for 45 (`1/10` divides in both cases)"
        table.findings.refuse(f"the column `{title}` could hold multipliers, divisors or powers of ten", hint)


def _check_offsets(table: ListTable) -> None:
    """Addresses are unsigned integers that differ from row to row, which real offsets rarely are."""
    cells = set(table.cells("offset"))
    if "offset" in table.mapped or cells <= {"0"}:
        return
    title = table.titles["offset"]
    is_varied = not table.is_native or 2 * len(cells) > len(set(table.cells("address")))
    if is_varied and all(re.fullmatch(r"\d+|0x\w+", cell) for cell in cells):
        hint = f"add `map={title}:offset` to add it to the values, `map={title}:address`, or `map={title}:other`"
        table.findings.refuse(f"the column `{title}` could hold addresses", hint)
    elif _offsets_follow_addresses(table):
        hint = f"add `map={title}:other` to ignore it, or `map={title}:offset` to add it to the values"
        table.findings.refuse(f"the column `{title}` seems to repeat the addresses", hint)


def _offsets_follow_addresses(table: ListTable) -> bool:
    """TIA Portal shows the offset `4.0` for `DB1.DBD4`. Offsets may also count from another start, such as 40001."""
    offsets = {line: row["offset"] for line, row in table.rows.items() if re.search("[1-9]", row.get("offset") or "")}
    distances = Counter[int]()
    for offset, address in {(cell, table.rows[line].get("address") or "") for line, cell in offsets.items()}:
        position = re.fullmatch("([0-9]{1,9})(?:[.,]([0-9]))?", offset)
        location = re.search(r"([0-9]{1,9})(?:\.([0-9]))?(?: .*)?$", address)
        if position and location and (position[2] or "0") == (location[2] or "0"):
            distances[int(location[1]) - int(position[1])] += 1
    return any(2 * count > len(offsets) and (count > 2 or not distance) for distance, count in distances.items())


def _check_ranges(table: ListTable) -> None:
    """A raw range may be only a remark, but not beside a range in engineering units."""
    if not table.cells("raw_high") or table.titles.keys() & {"scaled_high", *_FACTORS}:
        return
    if titles := [title for title in table.other_titles if re.search(_SCALED_RANGE, title)]:
        ignore = f"map={table.titles['raw_high']}:other"
        hint = f"add `map=TITLE:scaled_low,TITLE:scaled_high`, or `{ignore}` if the values need no scaling"
        table.findings.refuse(f"the column `{titles[0]}` may hold a scaled range", hint)


def _scaling(table: ListTable, line: int, row: Row) -> tuple[Decimal, Decimal]:
    offset = _number(table, "offset", row.get("offset") or "0")
    is_linear = (row.get("scale") or "").lower() == "linear"
    if is_linear or ("scale" not in row and row.get("raw_high") and row.get("scaled_high")):
        scale, intercept = _from_ranges(table, row)
        offset += intercept
        factors = {scale}
    else:
        factors = _from_factors(table, row) - {Decimal(1)}
    in_unit, row["unit"] = split_unit(table, line, factors)
    if in_unit != 1:
        factors.add(in_unit)
    if len(factors) > 1:
        raise Refused("two columns give different scales", hint="ignore one of them with `map=TITLE:other`")
    scale = factors.pop() if factors else Decimal(1)
    if not scale:
        raise Refused("a scale of 0 would discard the value", hint="leave the cell empty for an unscaled value")
    if not re.fullmatch("0[.,]?0*|false|no", (row.get("negate") or "0").lower()):
        return -scale, -offset
    return scale, offset


def _from_factors(table: ListTable, row: Row) -> set[Decimal]:
    cells = {column: row[column] for column in _FACTORS if row.get(column)}
    if "decimals" in cells and "decimals" not in table.mapped:
        is_fractional = _FLOAT_TYPE.match(row.get("type") or "")
        if cells.pop("decimals") != "0" and not cells and not is_fractional:
            title = table.titles["decimals"]
            hint = f"add `map={title}:decimals` to read 2301 with 1 decimal as 230.1, or `map={title}:other`"
            raise Refused(f"the column `{title}` could scale the values or only format them", hint=hint)
    factors = {_factor(table, column, cell) for column, cell in cells.items()}
    if row.get("fixed_point"):
        factors.add(_fixed_point(row["fixed_point"].upper()))
    return factors


def _fixed_point(cell: str) -> Decimal:
    """The multiplier of a format in SMA's notation."""
    if match := FIXED_POINT.fullmatch("FIX1" if cell == "TEMP" else cell):
        return Decimal(10) ** -int(match[1])
    if not _UNSCALED_FORMAT.fullmatch(cell):
        raise Refused(f"unknown format `{cell[:40]}`", hint="write FIX2 for two decimals, or RAW for no scale")
    return Decimal(1)


def _factor(table: ListTable, column: str, cell: str) -> Decimal:
    """The multiplier. `1/10` divides by ten, also in a column of divisors."""
    match = _OPERATION.fullmatch(cell)
    assert match, cell
    number = _number(table, column, match["number"])
    if match["power"] or column in ("exponent", "decimals"):
        if match["divide"] or number != int(number) or abs(number) > EXPONENT_MAX:
            raise Refused(f"`{table.titles[column]}` must be an integer from -{EXPONENT_MAX} to {EXPONENT_MAX}")
        number = Decimal(10) ** number
    if number and (match["divide"] or column in ("divisor", "decimals")):
        return 1 / number
    return number


def _from_ranges(table: ListTable, row: Row) -> tuple[Decimal, Decimal]:
    if not all(map(row.get, _RANGES)):
        raise Refused(f"linear scaling needs {', '.join(_RANGES)}")
    raw_low, raw_high, low, high = (_number(table, column, row[column]) for column in _RANGES)
    if raw_low == raw_high:
        raise Refused("the raw range is empty")
    span = raw_high - raw_low
    return (high - low) / span, (low * raw_high - high * raw_low) / span


def _number(table: ListTable, column: str, text: str) -> Decimal:
    numbers = possible_numbers(text, table.decimal_marks)
    if len(numbers) > 1:
        message = f"`{table.titles[column]}` could have a decimal or a thousands separator"
        mark, other = ",." if "," in text else ".,"
        raise Refused(
            message, hint=f"add `decimal={other}` if 1{mark}000 is a thousand, or `decimal={mark}` if it is one"
        )
    if not numbers or abs((number := numbers.pop()).adjusted()) > EXPONENT_MAX:
        raise Refused(f"`{table.titles[column]}` is not a valid number", hint="write, for example, 0.1")
    return number
