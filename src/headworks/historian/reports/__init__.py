"""Runs the reports of a platform for `hw report`, queries and the console. `history/reports/` computes their cells.

ranges.py     the periods that a request asks for
running.py    opens the history, and computes the report
display.py    values and times as people read them
summary.py    what a manager reads first; `summary_sheet.py` and `summary_mail.py` lay it out
documents.py  CSV and JSON; `workbook.py` writes XLSX, and `sending.py` sends it
"""
