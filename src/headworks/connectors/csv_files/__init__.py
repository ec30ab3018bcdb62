"""Reads CSV files as spreadsheets and data loggers write them, for `hw topic produce --csv` and for lookups.

decoding.py    detects the encoding
layout.py      finds the delimiter and the header, and reads rows
columns.py     infers column types and converts cells
"""
