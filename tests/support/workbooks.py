"""Builds minimal XLSX files, including cells that libraries refuse to write."""

import io
import zipfile

STRINGS = '<sst><si><r><t>10</t></r><r><rPr><vertAlign val="superscript"/></rPr><t>2</t></r></si></sst>'
STYLES = (  # style 1 is a date, 2 is `0.00`, 3 has a custom format, and 4 is struck through
    "<styleSheet><numFmts><numFmt numFmtId='164' formatCode='{}'/></numFmts>"
    '<fonts><font><strike val="0"/></font><font><strike/></font></fonts><cellXfs>'
    '<xf numFmtId="0"/><xf numFmtId="16"/><xf numFmtId="2"/><xf numFmtId="164"/><xf fontId="1"/></cellXfs></styleSheet>'
)


def sheet_xml(text: str, merged: str = "") -> str:
    """`text` has comma-separated cells, which are strings or `<c>` elements."""

    def element(cell: str) -> str:
        return cell if cell.startswith("<") else f'<c t="inlineStr"><is><t>{cell}</t></is></c>'

    rows = "".join(f"<row>{''.join(map(element, line.split(',')))}</row>" for line in text.splitlines())
    merges = f'<mergeCells><mergeCell ref="{merged}"/></mergeCells>' if merged else ""
    return f"<worksheet><sheetData>{rows}</sheetData>{merges}</worksheet>"


def workbook(number_format: str = "General", /, **sheets: str) -> bytes:
    parts = {**sheets, "sharedStrings": STRINGS, "styles": STYLES.format(number_format)}
    entries = "".join(f'<sheet name="{name}" r:id="{name}"/>' for name in sheets)
    relations = "".join(f'<Relationship Id="{name}" Type="x/{name}" Target="{name}.xml"/>' for name in parts)
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("xl/workbook.xml", f"<workbook><sheets>{entries}</sheets></workbook>")
        archive.writestr("xl/_rels/workbook.xml.rels", f"<Relationships>{relations}</Relationships>")
        for name, xml in parts.items():
            archive.writestr(f"xl/{name}.xml", xml)
    return file.getvalue()
