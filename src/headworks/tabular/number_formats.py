"""Applies a workbook's number formats, which carry meaning in `1024.10`, `00001` and `0010H`. Pure.

Unlike a spreadsheet, it neither rounds nor groups digits.
"""

import re
from datetime import datetime, timedelta
from decimal import Decimal
from functools import lru_cache
from typing import NamedTuple

BUILT_IN = {2: "0.00", 4: "#,##0.00", 9: "0%", 10: "0.00%", 39: "#,##0.00", 40: "#,##0.00", 43: "#,##0.00"}
BUILT_IN |= dict.fromkeys((*range(14, 23), *range(27, 37), *range(45, 48), *range(50, 59)), "d")
BUILT_IN[47] = "mm:ss.0"
DRIFT_MS_MAX = 40  # a formula such as =A2+1/96 accumulates 6 ms in a year of rows
_TOKEN = re.compile(
    r'\[(?![hms]+\])[^\]]*\]|[_*].|"(?P<quoted>[^"]*)"|\\(?P<escaped>.)'
    r"|(?P<digits>general|@|[0#? ]+/[0-9#?]+|\.?[0#?](?:[0#?.,]|\\? (?=[0#]))*(?:e[-+]0+)?)|(?P<symbol>.)",
    re.IGNORECASE,
)


class _Format(NamedTuple):
    patterns: list[str]  # such as `0.00`
    literals: list[str]  # before, between and after the patterns
    symbols: str  # the characters that are not quoted


def displayed(number: float, code: str, decimal: str, epoch: datetime) -> str:
    """A spreadsheet turns `1/10` into a date, whose serial number must not pass for a factor."""
    patterns, literals, symbols = _parse(code)
    if re.search("[dmyhs]", symbols.lower()):
        moment = epoch + timedelta(seconds=round(number * 86400))
        return moment.isoformat().removesuffix("T00:00:00")
    if len(patterns) > 1:  # the bare number must not pass for the displayed one
        return f"{number:.15g} formatted as {code}"
    text = f"{abs(number) * (100 if '%' in symbols else 1):.15g}"
    if patterns and re.fullmatch("[0#?.,]+", patterns[0]):
        text = _padded(Decimal(text), patterns[0])
    sign = "-" if number < 0 else ""
    return sign + literals[0] + text.replace(".", decimal) + "".join(literals[1:])


def stored(number: float, code: str, decimal: str, epoch: datetime) -> str:
    """A reading, which is the number itself, whatever unit its format shows. A time of day has no date."""
    patterns, _, symbols = _parse(code)
    if re.search("[dmyhs]", symbols.lower()):
        elapsed_ms = round(number * 86_400_000)
        if abs(round(elapsed_ms, -3) - elapsed_ms) <= DRIFT_MS_MAX and not re.search("[sS][.,]0", code):
            elapsed_ms = round(elapsed_ms, -3)
        elapsed = timedelta(milliseconds=elapsed_ms)
        if not 0 <= number <= 1:
            return (epoch + elapsed).isoformat(" ").removesuffix(" 00:00:00")
        return "24:00:00" if elapsed.days else (epoch + elapsed).time().isoformat()
    if number.is_integer() and abs(number) < 10**15:
        return f"{number:.0f}".zfill(len(code) if patterns == [code] and not code.strip("0") else 0)
    return repr(number).replace(".", decimal)


def _padded(number: Decimal, pattern: str) -> str:
    whole, _, fraction = f"{number:f}".partition(".")
    before, _, after = pattern.partition(".")
    return f"{whole.zfill(before.count('0'))}.{fraction.ljust(after.count('0'), '0')}".removesuffix(".")


@lru_cache(maxsize=1024)
def _parse(code: str) -> _Format:
    """Only the first section of a format counts."""
    patterns = []
    literals = [""]
    symbols = ""
    for token in _TOKEN.finditer(code):
        if token["symbol"] == ";":
            break
        if token["digits"]:
            patterns.append(token["digits"])
            literals.append("")
        else:
            literals[-1] += token["quoted"] or token["escaped"] or token["symbol"] or ""
            symbols += token["symbol"] or ""
    return _Format(patterns, literals, symbols)
