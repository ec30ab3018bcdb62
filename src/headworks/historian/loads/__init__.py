"""Reads the exports of historians and loggers for `hw topic load`, column by column and in bounded memory.

readings.py  combines the steps
cells.py     reads a file as tables of raw cells
times.py     parses their times, in the columns that `tabular/time_columns.py` finds
shapes.py    finds the key and the fields in either layout, and gives them their new `names.py`
values.py    gives each field its type; `quality.py` rates the rows
running.py   runs a load or correction; `overview.py` lists those of a topic

The meaning of a cell or time is defined in `tabular/`, which `hw topic produce --csv` also uses. This package only adds
shortcuts that convert the regular ones with Arrow.
"""
