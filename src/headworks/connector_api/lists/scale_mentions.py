"""Warns of a scale that only a name, a unit in words or a description mentions. Pure. Called by `reading.py`."""

import re

from headworks.connector_api.lists.formats import ListTable

_FREE_TEXT_TITLE = re.compile("desc|comment|remark|note|beschreibung|bemerkung|kommentar")
_SCALE = re.compile(
    r"(?<![\w.,-])0[.,]0{0,5}1(?![.,]?\d)"  # 0.1 V
    r"|(?:(?<![a-z0-9])x|[*÷\u00d7]|(?<![\d ]) ?/|\b1/|\b(?:by|times|fa[ck]tor|scale|gain):?) ?10{1,6}(?!\d| ?km)"
    r"|\b10\^|\b(?:tenths?|hundredths?|thousandths?|(?:tens|hundreds|thousands) of|zehntel|hundertstel)\b",
    re.IGNORECASE,
)


def is_free_text(title: str) -> bool:
    """Whether a column that is no setting describes its rows."""
    return bool(_FREE_TEXT_TITLE.search(title))


def check_scale_mentions(table: ListTable) -> None:
    """Free text is too varied to apply. This runs after `normalize`, because a type can also supply the scale."""
    if table.options.get("unit_numbers") == "text":
        return
    for line, row in table.rows.items():
        if row["scale"] != 1 or row.get("sf"):
            continue
        texts = {table.titles[setting]: row[setting] for setting in ("name", "unit") if row.get(setting)}
        for title, text in (texts | table.descriptions[line]).items():
            if _SCALE.search(text):
                hint = "put the scale in a column `scale`, or add `unit_numbers=text` if it is not a scale"
                table.findings.warn(f"`{title}` seems to mention a scale, but the value is not scaled", hint, line)
