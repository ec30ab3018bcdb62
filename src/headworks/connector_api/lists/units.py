"""Separates the factor from a unit such as `0.1 V`. Pure. Called by `scaling.py`."""

import re
from collections.abc import Collection
from decimal import Decimal

from headworks.connector_api.lists.device_lists import UNIT_CHARS_MAX
from headworks.connector_api.lists.formats import ListTable
from headworks.errors import Refused
from headworks.tabular.columns import possible_numbers

_NUMBER = r"(?P<number>(?:10\^|1e)[-+]?[0-9]|[0-9.,]{0,12}[0-9])"
_OPERATOR = r"(?:(?P<divide>1? ?[/÷])|(?P<multiply>[*·\u00d7]|(?<!l)(?<!lu)x))"  # but not the x of lux
_FACTOR = rf"[(\[]?{_OPERATOR}? ?{_NUMBER}[)\]]?"
_LEADING = re.compile(rf"{_FACTOR} ?(?P<times>[*x·\u00d7])? ?(?P<unit>(?:[^\W\d]|[°%‰℃℉]).*|)", re.IGNORECASE)
_TRAILING = re.compile(rf"(?P<unit>.*?[\w°%‰℃℉]) ?{_FACTOR}", re.IGNORECASE)
_PART_OF_UNIT = re.compile(
    r"^1$|^1 ?/(?= ?[^\W\d])"  # 1/min
    r"|\bPM ?(?:10|2[.,]5)|/100 ?(?:km|m[lL]|g)\b"
    r"|(?<=[^\W\dxX])\^?[-⁻]?[1-6¹²³⁴₁-₆](?![.,/]?\d)"  # m3, CO2, s^-1
)
_FACTOR_IN_LEGEND = re.compile(
    r"(?:\b0[.,]\d{1,9}|(?<!0)[x*/\u00d7] ?10{1,9})(?!\d| ?[=:])|10\^|^(?:1|1? ?(?:lsb|bit|digit|count)) ?= ?\d[^=]*$",
    re.IGNORECASE,
)
_ENUMERATION = re.compile(r"0 ?[=:].*\b1 ?[=:]")
_SUPERSCRIPTS = str.maketrans("⁻¹²³⁴⁵⁶⁷⁸⁹", "-123456789")


def split_unit(table: ListTable, line: int, stated: Collection[Decimal]) -> tuple[Decimal, str | None]:
    """The multiplier and the remaining unit of a row. `stated` has the multipliers in its other columns."""
    cell = " ".join((table.rows[line].get("unit") or "").split())
    if len(cell) > UNIT_CHARS_MAX or "=" in cell or not cell.isprintable():  # a legend, such as `0=Off;1=On`
        if _FACTOR_IN_LEGEND.search(cell) and not _ENUMERATION.match(cell):
            _report_number(table, line, cell)
        return Decimal(1), None
    if not _has_number(cell):
        return Decimal(1), cell or None
    text = re.sub("(?<=10)⁻?[¹²³⁴-⁹]", lambda power: "^" + power[0].translate(_SUPERSCRIPTS), cell)
    match = _LEADING.fullmatch(text) or _TRAILING.fullmatch(text)
    if match and not _has_number(match["unit"]) and (factor := _multiplier(table, match, stated)):
        return factor, match["unit"] or None
    _report_number(table, line, cell)
    return Decimal(1), cell


def _has_number(unit: str) -> bool:
    return any(char.isdigit() or char in "¼½¾⅒" for char in _PART_OF_UNIT.sub("", unit))


def _report_number(table: ListTable, line: int, cell: str) -> None:
    message = f"the number in the unit `{cell[:40]}` is not understood"
    if "unit_numbers" not in table.options:
        raise Refused(message, hint="write a scale as in `0.1 V`, or add `unit_numbers=text` if it is not a scale")
    if table.options["unit_numbers"] != "text":
        table.findings.warn(message, "it is ignored; write a scale as in `0.1 V`", line)


def _multiplier(table: ListTable, match: re.Match[str], stated: Collection[Decimal]) -> Decimal | None:
    """Vendors write `°C x10` for tenths of a degree, and `W x10` for tens of watts."""
    if not (number := _number(table, match["number"])):
        return None
    factor = 1 / number if match["divide"] else number
    has_operator = any(map(match.groupdict().get, ("divide", "multiply", "times")))
    is_quantity = match.re is _LEADING and not has_operator and match["unit"] not in ("", "%")
    if factor <= 1 or factor in stated or (is_quantity and factor.log10() % 1 == 0):
        return factor
    if 1 / factor in stated:
        return 1 / factor
    if meaning := table.options.get("unit_numbers"):
        return {"scale": number, "divisor": 1 / number}.get(meaning)
    hint = "add `unit_numbers=scale` to multiply, `unit_numbers=divisor`, or `unit_numbers=text` if it is not a scale"
    raise Refused(f"the number in the unit `{match[0]}` could be a multiplier or a divisor", hint=hint)


def _number(table: ListTable, text: str) -> Decimal | None:
    if power := re.fullmatch(r"(?:10\^|1[eE])(.+)", text):
        return Decimal(10) ** int(power[1])
    if re.fullmatch("0?[.,][0-9]+", text):
        return Decimal(text.replace(",", "."))
    numbers = possible_numbers(text, table.options.get("decimal") or ".,")
    if len(numbers) > 1:
        message = f"`{table.titles['unit']}` could have a decimal or a thousands separator"
        raise Refused(message, hint="add `decimal=.` or `decimal=,`")
    return numbers.pop() if numbers else None
