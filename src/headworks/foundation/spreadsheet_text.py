"""Keeps a spreadsheet from evaluating the text in a CSV file."""

import re

# Spreadsheets in many locales split cells at semicolons or tabs, and then ignore the quotes of a later field.
_FORMULA = re.compile(r'(^|[;\t\r\n])(?=(?:[^\S\t\r\n]|["\x00])*[-=+@\uff1d\uff0b\uff0d\uff20])')


def escape_formula(text: str | None) -> str | None:
    """Put an apostrophe before anything that could be a formula."""
    return text and _FORMULA.sub(r"\1'", text)
