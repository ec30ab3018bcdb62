"""Reads CSV files and workbooks as spreadsheets and data loggers write them, for imports, lookups and device lists.

layout.py      finds the delimiter and, with `headers.py`, the header, and reads rows
columns.py     infers column types and converts cells
tables.py      combines them for a `csv:` address
workbooks.py   reads the same rows from an XLSX file, with `number_formats.py` and `xml_parsers.py`
exports.py     opens a file to import, with `endings.py`, `influx.py` and `day_rows.py`
times.py       converts its times, with `time_columns.py`, `dates.py`, `stated_zones.py` and `repeated_hour.py`
"""
