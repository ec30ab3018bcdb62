"""Reads the exports of historians and loggers for `hw topic load`, column by column and in bounded memory.

readings.py  combines the steps
cells.py     reads CSV or Parquet as tables of raw cells
times.py     parses their times
shapes.py    finds the key and the fields in either layout
values.py    gives each field its type; `quality.py` rates the rows
running.py   runs a load or correction; `overview.py` lists those of a topic

Layouts, number formats and `--field` are those of `hw topic produce --csv`: see `tabular/`.
"""
